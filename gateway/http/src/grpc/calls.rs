//! One function per key-value RPC. Each reads a message, calls `minikv_service::kv`, and builds the
//! response.

use axum::body::Body;
use axum::http::Response;
use bytes::Bytes;
use futures::stream;
use minikv_proto::kv::{
    BatchRequest, BatchResponse, DeleteRequest, DeleteResponse, GetManyRequest, GetManyResponse,
    GetRequest, GetResponse, Item, PutRequest, PutResponse, RangeRequest, RangeResponse,
    RenewRequest, RenewResponse, TransactRequest, TransactResponse,
};
use minikv_service::kv::{self, KeyName, KvCallError, KvErrorKind};
use minikv_service::ops;
use minikv_service::tenancy::metering::TrafficCounts;
use minikv_service::tenancy::request_memory::MemoryNeed;

use super::message::{checks, headers, outcome, renewed_ttl, replaces, revision, ttl, writes};
use super::{Call, streamed};
use crate::kv::KvErrorResponse;
use crate::kv::call_record::KvKeyRecord;

/// The largest value that fits in a message. Writes of larger values are rejected by the message
/// size limit.
const MAX_VALUE: u64 = 16 << 20;
/// Maximum total size of the values in a multi-key read. It leaves space for 1000 key names in a 4
/// MiB message.
const MAX_READ: u64 = 11 << 18;

type Done<T> = Result<T, KvErrorResponse>;

pub async fn get(call: Call, asked: GetRequest) -> Done<Response<Body>> {
    let name = call.about(&asked.key)?;
    let get = kv::Get::whole(name.clone());
    let (head, value, ttl) = match asked.without_value {
        true => {
            call.call_record.lock().api = "HeadObject";
            let (head, ttl) = kv::head(call.ops(), &call.caller, get).await?;
            (head, Bytes::new(), ttl)
        }
        false => {
            let (found, ttl) = kv::get(call.ops(), &call.caller, get).await?;
            let size = found.head.size;
            if size > MAX_VALUE {
                let what = format!(
                    "{name} has {size} bytes, which exceeds the message limit of {MAX_VALUE}"
                );
                let refused = KvCallError::new(KvErrorKind::TooLarge, what);
                return Err(refused.fix(format!("GET /kv/v1/{name} over HTTP")).into());
            }
            // The read itself has reserved the memory for a shorter value.
            if size > ops::MAX_VALUE_BYTES {
                MemoryNeed::values(size)
                    .reserve()
                    .await
                    .map_err(KvCallError::from)?;
            }
            let (head, value) = (found.head.clone(), found.collect(&name).await?);
            let counts = TrafficCounts::read(size);
            call.ops().meter().count(&call.caller, counts);
            (head, value, ttl)
        }
    };
    let message = GetResponse {
        revision: head.revision.to_string(),
        value,
        size: head.size,
        content_type: head.headers.content_type.unwrap_or_default(),
        modified_ms: head.modified_ms,
    };
    let mut response = streamed(stream::iter([Ok(message)]));
    if let Some(ttl) = ttl {
        let ms = ttl.as_millis() as u64;
        response.headers_mut().insert("minikv-ttl-ms", ms.into());
    }
    Ok(response)
}

pub async fn get_many(call: Call, asked: GetManyRequest) -> Done<GetManyResponse> {
    let names = asked.keys.iter().map(|key| KeyName::parse(key));
    let names = names.collect::<Result<Vec<_>, _>>()?;
    let read = kv::get_many(call.ops(), &call.caller, names, MAX_READ).await;
    let read = read.map_err(|unread| {
        call.touched(KvKeyRecord::by_reads(&unread));
        unread.refused
    })?;
    let absent = |key| Item {
        key,
        ..Item::default()
    };
    let items = read.into_iter().zip(asked.keys);
    let items = items.map(|(item, key)| item.map_or_else(|| absent(key), Item::from));
    Ok(GetManyResponse {
        items: items.collect(),
    })
}

pub async fn range(call: Call, asked: RangeRequest) -> Done<RangeResponse> {
    call.in_bucket(&asked.bucket);
    let some = |text: String| Some(text).filter(|text| !text.is_empty());
    let range = kv::Range {
        bucket: asked.bucket,
        prefix: asked.prefix,
        start: asked.start,
        end: some(asked.end),
        next: some(asked.next),
        limit: Some(asked.limit).filter(|limit| *limit != 0),
        with_values: asked.with_values,
    };
    let page = kv::range(call.ops(), &call.caller, range).await?;
    Ok(RangeResponse {
        items: page.items.into_iter().map(Item::from).collect(),
        next: page.next.unwrap_or_default(),
        watch: page.watch.unwrap_or_default(),
    })
}

pub async fn put(call: Call, asked: PutRequest) -> Done<PutResponse> {
    let name = call.about(&asked.key)?;
    let put = kv::Put {
        headers: headers(asked.content_type)?,
        replaces: replaces(asked.condition)?,
        ttl: ttl(asked.ttl_ms)?,
        ..kv::Put::of_value(name, asked.value)
    };
    let revision = kv::put(call.ops(), &call.caller, put).await?;
    Ok(PutResponse {
        revision: revision.to_string(),
    })
}

pub async fn renew(call: Call, asked: RenewRequest) -> Done<RenewResponse> {
    let name = call.about(&asked.key)?;
    let ttl = renewed_ttl(asked.lasts)?;
    let replaces = replaces(asked.condition)?;
    let renew = kv::Renew {
        name,
        replaces,
        ttl,
    };
    let revision = kv::renew(call.ops(), &call.caller, renew).await?;
    Ok(RenewResponse {
        revision: revision.to_string(),
    })
}

pub async fn delete(call: Call, asked: DeleteRequest) -> Done<DeleteResponse> {
    let delete = kv::Delete {
        name: call.about(&asked.key)?,
        replaces: replaces(asked.condition)?,
    };
    let marker = kv::delete(call.ops(), &call.caller, delete).await?;
    Ok(DeleteResponse {
        revision: revision(marker),
    })
}

pub async fn batch(call: Call, asked: BatchRequest) -> Done<BatchResponse> {
    let writes = writes(asked.writes)?;
    let outcomes = kv::batch(call.ops(), &call.caller, &writes).await?;
    call.touched(KvKeyRecord::by_batch(&writes, &outcomes));
    let outcomes = outcomes.into_iter();
    let outcomes = outcomes.map(|made| outcome(made, call.is_known()));
    Ok(BatchResponse {
        outcomes: outcomes.collect(),
    })
}

pub async fn transact(call: Call, asked: TransactRequest) -> Done<TransactResponse> {
    let (checks, writes) = (checks(asked.checks)?, writes(asked.writes)?);
    let done = kv::transact(call.ops(), &call.caller, &checks, &writes).await;
    call.touched(KvKeyRecord::by_transaction(
        &checks,
        &writes,
        done.as_ref().err(),
    ));
    let revisions = done.map_err(|failed| {
        let refusal = KvErrorResponse::from(failed.refused);
        match failed.item {
            None => refusal,
            Some(ops::TransactItem::Check(number)) => refusal.at(format!("checks[{number}]")),
            Some(ops::TransactItem::Write(number)) => refusal.at(format!("writes[{number}]")),
        }
    })?;
    Ok(TransactResponse {
        revisions: revisions.into_iter().map(revision).collect(),
    })
}
