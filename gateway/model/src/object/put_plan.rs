//! How the body of a write is stored. Decided before its first byte is read.
//!
//! Always true: a body whose declared length is too large is rejected before any of it is stored.

/// Largest single PUT or part, as in S3.
pub const MAX_BODY: u64 = 5 << 30;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PutPlan {
    /// Buffered and stored in the Raft entry. No longer than the inline limit.
    Inline { len: u64 },
    /// Streamed into a stage.
    Staged { len: u64 },
    /// Unknown length: buffered, and staged once it exceeds the inline limit.
    Undeclared,
}

/// The body is larger than S3 allows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("Your proposed upload exceeds the maximum allowed size")]
pub struct BodyTooLarge;

impl PutPlan {
    /// `declared`: length in bytes.
    pub fn new(declared: Option<u64>, inline_limit: usize) -> Result<PutPlan, BodyTooLarge> {
        match declared {
            None => Ok(PutPlan::Undeclared),
            Some(len) if len > MAX_BODY => Err(BodyTooLarge),
            Some(len) if len <= inline_limit as u64 => Ok(PutPlan::Inline { len }),
            Some(len) => Ok(PutPlan::Staged { len }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn length_determines_whether_a_body_is_inline_or_staged() {
        let limit = 64 << 10;
        assert_eq!(PutPlan::new(Some(0), limit), Ok(PutPlan::Inline { len: 0 }));
        assert_eq!(
            PutPlan::new(Some(65_536), limit),
            Ok(PutPlan::Inline { len: 65_536 })
        );
        assert_eq!(
            PutPlan::new(Some(65_537), limit),
            Ok(PutPlan::Staged { len: 65_537 })
        );
        assert_eq!(
            PutPlan::new(Some(MAX_BODY), limit),
            Ok(PutPlan::Staged { len: MAX_BODY })
        );
        assert_eq!(PutPlan::new(Some(MAX_BODY + 1), limit), Err(BodyTooLarge));
        assert_eq!(PutPlan::new(Some(u64::MAX), limit), Err(BodyTooLarge));
        assert_eq!(PutPlan::new(None, limit), Ok(PutPlan::Undeclared));
    }
}
