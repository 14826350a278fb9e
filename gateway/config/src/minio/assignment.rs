//! The syntax of one line of the file that `MINIO_CONFIG_ENV_FILE` names.
//!
//! As in MinIO, a value may have quotes around it, and there are no escapes or substitutions. Unlike MinIO, and like a shell
//! or Docker Compose, a trailing comment is not part of the value.
//!
//! Always true: a `#` inside quotes, or directly after other text in an unquoted value, belongs to the value.

use super::table::unquoted;

#[derive(PartialEq, Eq, Debug)]
pub enum EnvFileLine<'a> {
    /// Empty, or only a comment.
    Blank,
    Assignment {
        name: &'a str,
        value: &'a str,
        /// If there is a trailing comment: the value as MinIO reads it.
        with_comment: Option<&'a str>,
    },
    Invalid,
}

/// Parses `NAME=value`, optionally preceded by `export`.
pub fn parse(line: &str) -> EnvFileLine<'_> {
    let line = line.trim();
    if line.is_empty() || line.starts_with('#') {
        return EnvFileLine::Blank;
    }
    let exported = line.strip_prefix("export");
    let exported = exported.filter(|rest| rest.starts_with(char::is_whitespace));
    let Some((name, text)) = exported.unwrap_or(line).split_once('=') else {
        return EnvFileLine::Invalid;
    };
    let comment = comment_start(text);
    EnvFileLine::Assignment {
        name: name.trim(),
        value: unquoted(&text[..comment.unwrap_or(text.len())]),
        with_comment: comment.map(|_| unquoted(text)),
    }
}

/// The offset of the `#` that starts a trailing comment.
fn comment_start(text: &str) -> Option<usize> {
    let hashes = || text.match_indices('#').map(|(at, _)| at);
    let follows_space = |at: &usize| text[..*at].ends_with(char::is_whitespace);
    let follows_quoted = |at: &usize| is_quoted(&text[..*at]);
    if !text
        .trim_start()
        .starts_with(['"', '\'', '“', '„', '‘', '‚'])
    {
        return hashes().find(follows_space);
    }
    let spaced = hashes().filter(follows_space).find(follows_quoted);
    // `"x"#comment` has a comment, but `"pa"#ss"` is a password with a quote in it.
    spaced.or_else(|| hashes().find(follows_quoted).filter(|_| !is_quoted(text)))
}

fn is_quoted(text: &str) -> bool {
    unquoted(text).len() < text.trim().len() && !text.trim_end().ends_with("\\\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trailing_comments_are_dropped_and_other_hashes_are_kept() {
        for (line, expected) in [
            (r#"A="x" # comment"#, "x"),
            ("A='x'\t# it's a comment", "x"),
            (r#"A="x" # say "hi""#, "x"),
            (r##"A="x"#comment"##, "x"),
            ("A=“x” # comment", "x"),
            ("A=x # comment", "x"),
            ("A=x#y # comment", "x#y"),
            (r#"A="x # y" # comment"#, "x # y"),
            (r#"A="" # comment"#, ""),
            ("A= # comment", ""),
            ("A=", ""),
            ("A=x#y", "x#y"),
            ("A=#x", "#x"),
            (r#"A="x # y""#, "x # y"),
            (r##"A="#x""##, "#x"),
            (r#"A=" #x""#, " #x"),
            (r##"A="pa"#ss""##, r##"pa"#ss"##),
            (r#"A="a\" # b""#, r#"a\" # b"#),
            (r#"A='"x" # comment'"#, r#""x" # comment"#),
            (r#"export A="b c""#, "b c"),
            ("export\tA='b=c'", "b=c"),
        ] {
            let EnvFileLine::Assignment { name, value, .. } = parse(line) else {
                panic!("{line} is not an assignment");
            };
            assert_eq!((name, value), ("A", expected), "{line}");
        }
        assert_eq!(parse("  # a=b"), EnvFileLine::Blank);
        assert_eq!(parse("MINIO_VOLUMES /data"), EnvFileLine::Invalid);
    }
}
