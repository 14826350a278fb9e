//! Makes the names and doc comments of a struct's fields available at run time.
//!
//! The doc comments of the config structs are the only place that explains a setting; `--help`, `config.example.toml`
//! and `docs/reference/configuration.md` quote them.
//!
//! Always true:
//! * a setting is named like its field, with `-` for `_` (as serde's `kebab-case` does).

#[derive(Clone, Copy, Debug)]
pub struct Field {
    pub name: &'static str,
    /// One entry per line, including the space that follows `///`.
    pub docs: &'static [&'static str],
}

/// Declares the struct and adds `FIELDS` and `changed_fields` to it.
macro_rules! documented {
    (
        $(#[$outer:meta])*
        pub struct $name:ident {
            $(
                $(#[doc = $doc:literal])*
                pub $field:ident: $type:ty,
            )*
        }
    ) => {
        $(#[$outer])*
        pub struct $name {
            $(
                $(#[doc = $doc])*
                pub $field: $type,
            )*
        }

        impl $name {
            pub const FIELDS: &'static [$crate::documented::Field] = &[
                $(
                    $crate::documented::Field {
                        name: stringify!($field),
                        docs: &[$($doc),*],
                    },
                )*
            ];

            /// Compares the values themselves, because a secret is redacted when it is serialized.
            fn changed_fields(&self, other: &$name) -> Vec<&'static str> {
                let compared = [$((stringify!($field), self.$field != other.$field),)*];
                compared.into_iter().filter_map(|(name, differs)| differs.then_some(name)).collect()
            }
        }
    };
}

pub(crate) use documented;
