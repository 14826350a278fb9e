//! Reads and writes protobuf fields without allocating.
//!
//! Always true: both sides handle exactly what prost writes, which is ascending field numbers,
//! shortest varints and no default values. The reader returns `None` for anything else.

const VARINT: u16 = 0;
const FIXED64: u16 = 1;
const DELIMITED: u16 = 2;

/// The fields of a message that have not been read yet. An absent field has its default value.
pub(super) struct FieldReader<'a>(pub &'a [u8]);

impl<'a> FieldReader<'a> {
    #[inline]
    fn take_tag(&mut self, field: u16, wire_type: u16) -> bool {
        let tag = field << 3 | wire_type;
        self.0 = match self.0 {
            [only, rest @ ..] if tag < 0x80 && *only == tag as u8 => rest,
            [low, high, rest @ ..]
                if tag >= 0x80 && [*low, *high] == [tag as u8 | 0x80, (tag >> 7) as u8] =>
            {
                rest
            }
            _ => return false,
        };
        true
    }

    #[inline]
    fn nonzero_varint(&mut self) -> Option<u64> {
        let mut value = 0;
        // Nine bytes cannot overflow.
        for (at, &byte) in self.0.iter().enumerate().take(9) {
            value |= u64::from(byte & 0x7F) << (7 * at);
            if byte < 0x80 {
                self.0 = &self.0[at + 1..];
                return (byte != 0).then_some(value);
            }
        }
        None
    }

    /// A length without a tag, and that many bytes.
    #[inline]
    pub(crate) fn delimited(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.nonzero_varint()?).ok()?;
        self.0.split_off(..len)
    }

    #[inline]
    pub fn number<T: TryFrom<u64>>(&mut self, field: u16) -> Option<T> {
        let value = if self.take_tag(field, VARINT) {
            self.nonzero_varint()?
        } else {
            0
        };
        T::try_from(value).ok()
    }

    #[inline]
    pub fn fixed64(&mut self, field: u16) -> Option<u64> {
        if !self.take_tag(field, FIXED64) {
            return Some(0);
        }
        let value = u64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?);
        (value != 0).then_some(value)
    }

    #[inline]
    pub fn bytes(&mut self, field: u16) -> Option<&'a [u8]> {
        if self.take_tag(field, DELIMITED) {
            self.delimited()
        } else {
            Some(&[])
        }
    }

    #[inline]
    pub fn ascii(&mut self, field: u16) -> Option<&'a [u8]> {
        self.bytes(field).filter(|text| text.is_ascii())
    }

    /// `read` must consume every field of the message.
    #[inline]
    pub fn optional<T>(
        &mut self,
        field: u16,
        read: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Option<Option<T>> {
        if !self.take_tag(field, DELIMITED) {
            return Some(None);
        }
        let mut message = FieldReader(self.delimited()?);
        let value = read(&mut message)?;
        message.0.is_empty().then_some(Some(value))
    }

    #[inline]
    pub fn required<T>(
        &mut self,
        field: u16,
        read: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Option<T> {
        self.optional(field, read)?
    }
}

pub(super) struct FieldWriter(pub Vec<u8>);

impl FieldWriter {
    #[inline]
    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    #[inline]
    fn tag(&mut self, field: u16, wire_type: u16) {
        self.varint(u64::from(field << 3 | wire_type));
    }

    #[inline]
    pub fn number(&mut self, field: u16, value: impl Into<u64>) {
        let value = value.into();
        if value != 0 {
            self.tag(field, VARINT);
            self.varint(value);
        }
    }

    #[inline]
    pub fn fixed64(&mut self, field: u16, value: u64) {
        if value != 0 {
            self.tag(field, FIXED64);
            self.0.extend_from_slice(&value.to_le_bytes());
        }
    }

    #[inline]
    pub fn bytes(&mut self, field: u16, value: &[u8]) {
        if !value.is_empty() {
            self.tag(field, DELIMITED);
            self.varint(value.len() as u64);
            self.0.extend_from_slice(value);
        }
    }

    #[inline]
    pub fn message(&mut self, field: u16, write: impl FnOnce(&mut Self)) {
        self.tag(field, DELIMITED);
        self.0.push(0);
        let start = self.0.len();
        write(self);
        let len = self.0.len() - start;
        self.0[start - 1] = len as u8;
        if len >= 0x80 {
            // The length needs more than the byte that was reserved for it.
            self.0[start - 1] |= 0x80;
            self.varint(len as u64 >> 7);
            self.0[start..].rotate_left(len);
        }
    }
}
