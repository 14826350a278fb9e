//! Reading the command line, and the help text.

pub(crate) mod argument_errors;
pub(crate) mod bucket_tenant;
pub(crate) mod help;
pub(crate) mod leading_options;
pub(crate) mod path_flags;
pub(crate) mod time_argument;
pub(crate) mod value_file;
