//! The S3 protocol.

pub use minikv_s3::ApiName;

pub mod access_log_format {
    pub use minikv_s3::access_log_format::{
        AccessLogLine, LoggedRequestHead, TlsParameters, operation,
    };
}

pub mod audited {
    pub use minikv_s3::audited::{
        AuditedCaller, Auditor, ChangedKey, Deletion, FinishedRequest, RequestSummary, named,
    };

    #[deprecated(note = "use `RequestSummary`")]
    pub type Asked = RequestSummary;
    #[deprecated(note = "use `ChangedKey`")]
    pub type Changed = ChangedKey;
    #[deprecated(note = "use `FinishedRequest`")]
    pub type Ended = FinishedRequest;
    #[deprecated(note = "use `AuditedCaller`")]
    pub type Who = AuditedCaller;
}

pub mod aws_chunked {
    pub use minikv_s3::aws_chunked::Decoder;
}

pub mod copy_source {
    pub use minikv_s3::copy_source::SourceName;
}

pub mod error {
    pub use minikv_s3::error::{ErrorCode, WireError, name_region, refusal};
}

pub mod form_body {
    pub use minikv_s3::form_body::{Fields, FormError, MAX_FIELDS, MultipartForm, boundary};

    #[deprecated(note = "use `MultipartForm`")]
    pub type Form = MultipartForm;
}

pub mod header_rules {
    pub use minikv_s3::header_rules::{MAX_HEADER_BYTES, check, check_supported, find, join};
}

pub mod host {
    pub use minikv_s3::host::Hosts;
}

pub mod inputs {
    pub use minikv_s3::inputs::{
        Empty, FIELDS, HEADERS, PARAMETERS, parameter, settle, settle_form,
    };
}

pub mod minio_admin {
    pub use minikv_s3::minio_admin::{AdminPort, Recorded, answer, call};

    pub mod encrypted_body {
        pub use minikv_s3::minio_admin::encrypted_body::{Sealed, Unreadable, seal};
    }

    #[deprecated(note = "use `encrypted_body`")]
    pub mod sealed {
        pub use minikv_s3::minio_admin::encrypted_body::{Sealed, Unreadable, seal};
    }
}

pub mod reply_body {
    pub use minikv_s3::reply_body::ReplyBody;
}

pub mod request_body {
    pub use minikv_s3::request_body::{ClientBody, Leftover, RequestBody, StdError, client_body};
}

pub mod request_id {
    pub use minikv_s3::request_id::RequestId;
}

pub mod request_xml {
    pub use minikv_s3::request_xml::{Element, malformed, plain, read, refused, without};
}

pub mod route {
    pub use minikv_s3::route::{
        ResourceLevel, Route, admit, carries_object, no_operation, with_methods,
    };

    #[deprecated(note = "use `ResourceLevel`")]
    pub use self::ResourceLevel as Place;
}

pub mod service {
    pub use minikv_s3::service::{S3Options, S3Service};
}

pub mod website {
    pub use minikv_s3::website::WebsiteService;
}

#[deprecated(note = "use `access_log_format`")]
pub mod log_line {
    pub use minikv_s3::access_log_format::{
        AccessLogLine, LoggedRequestHead, TlsParameters, operation,
    };

    #[deprecated(note = "use `AccessLogLine`")]
    pub use self::AccessLogLine as Line;
    #[deprecated(note = "use `LoggedRequestHead`")]
    pub use self::LoggedRequestHead as Head;
    #[deprecated(note = "use `TlsParameters`")]
    pub type Secured = TlsParameters;
}
