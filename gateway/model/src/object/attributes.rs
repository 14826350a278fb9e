//! GetObjectAttributes: parses the requested attributes, and describes a page of parts.

use super::checksum::Checksum;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Attribute {
    ETag,
    Checksum,
    ObjectParts,
    StorageClass,
    ObjectSize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AttributesError {
    #[error(
        "The x-amz-object-attributes header specifying the attributes to be retrieved is either missing or empty"
    )]
    None,
    #[error("Invalid attribute name specified.")]
    Unknown,
}

/// Reads the values of `x-amz-object-attributes`; each is a list.
pub fn parse<'a>(values: impl Iterator<Item = &'a str>) -> Result<Vec<Attribute>, AttributesError> {
    let mut found = Vec::new();
    for name in values.flat_map(|value| value.split(',')).map(str::trim) {
        let attribute = match name {
            "" => continue,
            "ETag" => Attribute::ETag,
            "Checksum" => Attribute::Checksum,
            "ObjectParts" => Attribute::ObjectParts,
            "StorageClass" => Attribute::StorageClass,
            "ObjectSize" => Attribute::ObjectSize,
            _ => return Err(AttributesError::Unknown),
        };
        if !found.contains(&attribute) {
            found.push(attribute);
        }
    }
    if found.is_empty() {
        return Err(AttributesError::None);
    }
    Ok(found)
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectPart {
    pub number: u32,
    pub size: u64,
    pub checksum: Option<Checksum>,
}

/// A page of an object's parts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartsPage {
    /// Number of parts of the object.
    pub total: u32,
    /// The requested page size, at most 1000.
    pub max: u32,
    /// The page starts after this part.
    pub after: u32,
    /// Sorted by part number.
    pub parts: Vec<ObjectPart>,
    /// There are more parts.
    pub truncated: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_a_list_of_known_names() {
        assert_eq!(
            parse(["ETag, ObjectSize", "ETag"].into_iter()),
            Ok(vec![Attribute::ETag, Attribute::ObjectSize])
        );
        assert_eq!(parse([].into_iter()), Err(AttributesError::None));
        assert_eq!(parse([" ,"].into_iter()), Err(AttributesError::None));
        assert_eq!(parse(["etag"].into_iter()), Err(AttributesError::Unknown));
    }
}
