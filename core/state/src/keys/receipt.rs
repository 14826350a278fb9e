//! Keys of receipts and of their totals.

use bytes::Bytes;

use super::{GROUP_SPACE, Key};

const RECEIPTS: u8 = 0x20;
const RECEIPT: u8 = 0x21;
const RECEIPT_SHARE: u8 = 0x22;

/// The age and size of all receipts.
pub fn receipts() -> Bytes {
    Key::new(GROUP_SPACE, RECEIPTS, 0).done()
}

/// With an empty ID, this sorts before all receipts of the period.
pub(crate) fn receipt(period: u64, id: &[u8]) -> Bytes {
    Key::new(GROUP_SPACE, RECEIPT, 8 + id.len())
        .u64(period)
        .raw(id)
        .done()
}

/// The size of a tenant's receipts.
pub(crate) fn receipt_share(tenant: u64) -> Bytes {
    Key::new(GROUP_SPACE, RECEIPT_SHARE, 8).u64(tenant).done()
}
