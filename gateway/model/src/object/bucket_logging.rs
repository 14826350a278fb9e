//! Server access logging for a bucket (PutBucketLogging): the target bucket and the key format.
//!
//! ```text
//!   simple        PREFIX 2026-12-24-10-05-00-0123456789ABCDEF
//!   partitioned   PREFIX ACCOUNT/REGION/BUCKET/2026/12/24/2026-12-24-10-05-00-0123456789ABCDEF
//! ```

use super::dates;
use super::record::RecordError;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct BucketLogging {
    pub target: String,
    pub prefix: String,
    pub keys: LogKeys,
}

/// `TargetObjectKeyFormat`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum LogKeys {
    /// Not specified; behaves like `Simple`.
    #[default]
    Unsaid,
    Simple,
    /// Partitioned by request date. An object contains one day's requests, and the time in its name
    /// is 00-00-00.
    ByEventTime,
    /// Partitioned by the date on which the log object was written.
    ByDeliveryTime,
}

pub(super) mod wire {
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct BucketLogging {
        #[prost(string, tag = "1")]
        pub target: String,
        #[prost(string, tag = "2")]
        pub prefix: String,
        /// 0 unspecified, 1 simple, 2 by event time, 3 by delivery time.
        #[prost(uint32, tag = "3")]
        pub keys: u32,
    }
}

/// The object that a batch of log lines is written to.
pub struct LogFile<'a> {
    /// The account number of the tenant that owns the logged bucket.
    pub account: &'a str,
    pub region: &'a str,
    pub bucket: &'a str,
    /// When its requests arrived, in seconds since 1970.
    pub events: u64,
    /// The current time.
    pub delivered: u64,
    /// Unique to this object.
    pub unique: u64,
}

impl BucketLogging {
    pub fn key(&self, file: &LogFile<'_>) -> String {
        let (at, parts) = match self.keys {
            LogKeys::Unsaid | LogKeys::Simple => (file.delivered, false),
            LogKeys::ByDeliveryTime => (file.delivered, true),
            LogKeys::ByEventTime => (day(file.events) * DAY, true),
        };
        let time = dates::dashed(at);
        let mut key = self.prefix.clone();
        if parts {
            let date = time[..10].replace('-', "/");
            let LogFile {
                account,
                region,
                bucket,
                ..
            } = file;
            key.push_str(&format!("{account}/{region}/{bucket}/{date}/"));
        }
        key.push_str(&format!("{time}-{:016X}", file.unique));
        key
    }

    /// The partition of a request. Requests in different partitions go to different objects.
    pub fn part(&self, event: u64) -> u64 {
        match self.keys {
            LogKeys::ByEventTime => day(event),
            _ => 0,
        }
    }

    pub(super) fn to_wire(&self) -> wire::BucketLogging {
        wire::BucketLogging {
            target: self.target.clone(),
            prefix: self.prefix.clone(),
            keys: match self.keys {
                LogKeys::Unsaid => 0,
                LogKeys::Simple => 1,
                LogKeys::ByEventTime => 2,
                LogKeys::ByDeliveryTime => 3,
            },
        }
    }

    pub(super) fn of_wire(stored: wire::BucketLogging) -> Result<BucketLogging, RecordError> {
        let keys = match stored.keys {
            0 => LogKeys::Unsaid,
            1 => LogKeys::Simple,
            2 => LogKeys::ByEventTime,
            3 => LogKeys::ByDeliveryTime,
            other => {
                return Err(RecordError::new(format!(
                    "unknown format of log keys: {other}"
                )));
            }
        };
        Ok(BucketLogging {
            target: stored.target,
            prefix: stored.prefix,
            keys,
        })
    }
}

const DAY: u64 = 86_400;

fn day(seconds: u64) -> u64 {
    seconds / DAY
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tools find log objects by these names.
    #[test]
    fn log_object_names_match_aws() {
        let file = LogFile {
            account: "000000000001",
            region: "us-east-1",
            bucket: "photos",
            events: 1_795_000_000,
            delivered: 1_795_090_000,
            unique: 0xAB,
        };
        for (keys, key) in [
            (LogKeys::Unsaid, "logs/2026-11-19-12-06-40-00000000000000AB"),
            (LogKeys::Simple, "logs/2026-11-19-12-06-40-00000000000000AB"),
            (
                LogKeys::ByDeliveryTime,
                "logs/000000000001/us-east-1/photos/2026/11/19/2026-11-19-12-06-40-00000000000000AB",
            ),
            (
                LogKeys::ByEventTime,
                "logs/000000000001/us-east-1/photos/2026/11/18/2026-11-18-00-00-00-00000000000000AB",
            ),
        ] {
            let logging = BucketLogging {
                target: "logs".into(),
                prefix: "logs/".into(),
                keys,
            };
            assert_eq!(logging.key(&file), key);
        }
    }
}
