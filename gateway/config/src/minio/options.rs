//! `MINIO_OPTS`: MinIO's command line in a variable, as used by its systemd unit.

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Options {
    /// Key and value.
    pub settings: Vec<(&'static str, String)>,
    pub certs_dir: Option<String>,
    pub drives: Vec<String>,
    /// Flags that minikv does not have.
    pub unused: Vec<String>,
}

/// Flags without a value. They only affect output, or are obsolete.
const SWITCHES: [&str; 5] = ["quiet", "anonymous", "json", "compat", "no-compat"];

impl Options {
    pub fn parse(text: &str) -> Options {
        let mut options = Options::default();
        let mut words = words(text).into_iter();
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix('-') else {
                options.drives.push(word);
                continue;
            };
            let flag = flag.strip_prefix('-').unwrap_or(flag);
            if SWITCHES.contains(&flag) {
                continue;
            }
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
                None => (flag.to_owned(), words.next()),
            };
            match (name.as_str(), value) {
                ("address", Some(value)) => options.settings.push(("s3-addr", value)),
                ("console-address", Some(value)) => options.settings.push(("http-addr", value)),
                ("certs-dir" | "S", Some(value)) => options.certs_dir = Some(value),
                _ => options.unused.push(format!("--{name}")),
            }
        }
        options
    }
}

/// Splits as a shell does, with quotes and backslashes.
fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut signs = text.chars();
    while let Some(sign) = signs.next() {
        match (sign, quote) {
            (sign, Some(open)) if sign == open => quote = None,
            ('\'' | '"', None) => {
                quote = Some(sign);
                word.get_or_insert_default();
            }
            ('\\', None | Some('"')) => word.get_or_insert_default().extend(signs.next()),
            (sign, None) if sign.is_whitespace() => words.extend(word.take()),
            (sign, _) => word.get_or_insert_default().push(sign),
        }
    }
    words.extend(word);
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_split_like_shell_words() {
        let text = r#" --console-address=":9001" --address '127.0.0.1:9000' -S /my\ certs --quiet --ftp="address=:8021" /data "#;
        let options = Options::parse(text);
        assert_eq!(
            options,
            Options {
                settings: vec![
                    ("http-addr", ":9001".into()),
                    ("s3-addr", "127.0.0.1:9000".into())
                ],
                certs_dir: Some("/my certs".into()),
                drives: vec!["/data".into()],
                unused: vec!["--ftp".into()],
            }
        );
        assert_eq!(Options::parse(""), Options::default());
        assert_eq!(words(r#"a"b c"'d' "" "#), ["ab cd", ""]);
    }
}
