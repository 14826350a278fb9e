//! The storage class, which has no effect, and the redirect that the website port follows.
//!
//! Always true: the class is only a label, because all objects are stored the same way. Archive
//! classes are rejected: clients skip such objects when they sync, since S3 cannot read them
//! immediately.

/// The class of an object without a label.
pub const STANDARD: &str = "STANDARD";

const CLASSES: [&str; 6] = [
    STANDARD,
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    "GLACIER_IR",
];

/// S3's limit, in bytes.
const MAX_REDIRECT: usize = 2048;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Labels {
    /// `x-amz-storage-class`; none: STANDARD.
    pub storage_class: Option<String>,
    /// `x-amz-website-redirect-location`.
    pub redirect: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LabelError {
    #[error("The storage class you specified is not valid")]
    StorageClass,
    #[error(
        "The website redirect location must have a prefix of 'http://' or 'https://' or '/', and at most {MAX_REDIRECT} bytes."
    )]
    Redirect,
}

impl Labels {
    /// Parses the headers of a write. Empty headers are ignored.
    pub fn new(class: Option<&str>, redirect: Option<&str>) -> Result<Labels, LabelError> {
        let class = class.filter(|class| !class.is_empty());
        if class.is_some_and(|class| !CLASSES.contains(&class)) {
            return Err(LabelError::StorageClass);
        }
        let redirect = redirect.filter(|to| !to.is_empty());
        let is_place = |to: &str| {
            let begins = ["/", "http://", "https://"];
            to.len() <= MAX_REDIRECT && begins.iter().any(|begin| to.starts_with(begin))
        };
        if redirect.is_some_and(|to| !is_place(to)) {
            return Err(LabelError::Redirect);
        }
        Ok(Labels {
            storage_class: class.map(str::to_owned),
            redirect: redirect.map(str::to_owned),
        })
    }

    /// The label that is stored and shown in headers; none for STANDARD.
    pub fn special_class(&self) -> Option<&str> {
        self.storage_class
            .as_deref()
            .filter(|class| *class != STANDARD)
    }

    /// The class as shown in listings.
    pub fn class(&self) -> &str {
        self.storage_class.as_deref().unwrap_or(STANDARD)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn storage_classes_are_accepted_except_archive_classes() {
        let class = |text| Labels::new(Some(text), None);
        for text in ["STANDARD_IA", "ONEZONE_IA", "GLACIER_IR"] {
            let labels = class(text).unwrap();
            assert_eq!((labels.class(), labels.special_class()), (text, Some(text)));
        }
        for text in ["", "STANDARD"] {
            let labels = class(text).unwrap();
            assert_eq!((labels.class(), labels.special_class()), (STANDARD, None));
        }
        for text in ["GLACIER", "DEEP_ARCHIVE", "standard_ia", "COLD"] {
            assert_eq!(class(text), Err(LabelError::StorageClass), "{text}");
        }
    }

    #[test]
    fn redirect_must_be_a_path_or_url() {
        let redirect = |text: &str| Labels::new(None, Some(text)).map(|labels| labels.redirect);
        for text in ["/elsewhere", "http://a.test/", "https://a.test/b?c"] {
            assert_eq!(redirect(text), Ok(Some(text.to_owned())));
        }
        assert_eq!(redirect(""), Ok(None));
        assert_eq!(redirect("elsewhere"), Err(LabelError::Redirect));
        assert!(redirect(&format!("/{}", "x".repeat(2047))).is_ok());
        assert!(redirect(&format!("/{}", "x".repeat(2048))).is_err());
    }
}
