#![allow(clippy::unwrap_used)]
use super::*;

fn utf16_le(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn utf16_be(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn with_mark(mark: &[u8], text: Vec<u8>) -> Vec<u8> {
    [mark.to_vec(), text].concat()
}

/// Notepad, Excel and PowerShell add byte-order marks and use UTF-16. The decoded text must be the
/// same.
#[test]
fn text_from_any_editor_is_decoded() {
    let text = "name = \"Zoë 🙂\"\n# done\n";
    let windows = text.replace('\n', "\r\n");
    let mac = text.replace('\n', "\r");
    for saved in [
        text.into(),
        windows.clone().into_bytes(),
        mac.into_bytes(),
        with_mark(b"\xef\xbb\xbf", text.into()),
        with_mark(b"\xff\xfe", utf16_le(&windows)),
        with_mark(b"\xfe\xff", utf16_be(text)),
    ] {
        for syntax in [Syntax::Plain, Syntax::Toml, Syntax::Json] {
            assert_eq!(read(&saved, syntax).unwrap(), text, "{saved:?}");
        }
    }
    assert_eq!(read(b"", Syntax::Plain).unwrap(), "");
    assert_eq!(read(b"\xef\xbb\xbf", Syntax::Toml).unwrap(), "");
}

/// The bytes determine the encoding. A declaration that contradicts them is treated as outdated.
#[test]
fn xml_is_read_whatever_encoding_it_declares() {
    let text = "<?xml version=\"1.0\" encoding=\"UTF-16\"?><Key>Zoë</Key>";
    for saved in [text.into(), with_mark(b"\xff\xfe", utf16_le(text))] {
        assert_eq!(read(&saved, Syntax::Xml).unwrap(), text);
    }
    let latin = b"<?xml version='1.0' encoding='ISO-8859-1'?>\n<Key>Zo\xeb</Key>";
    assert_eq!(
        read(latin, Syntax::Xml),
        Err(TextError::NotUtf8 { line: 2 })
    );
}

#[test]
fn invalid_text_is_rejected_with_the_line_and_a_fix() {
    for (bytes, error) in [
        (
            &b"a = 1\r\nb = \"Zo\xeb\"\r\n"[..],
            TextError::NotUtf8 { line: 2 },
        ),
        (b"a\rb\r\xeb", TextError::NotUtf8 { line: 3 }),
        (b"\xff\xfea\0\n\0b", TextError::BrokenUtf16 { line: 2 }),
        (b"\xfe\xff\0a\xd8\0", TextError::BrokenUtf16 { line: 1 }),
        (b"\xff\xfe\0\0a\0\0\0", TextError::Binary { line: 1 }),
        (b"one\ntwo\0three\n", TextError::Binary { line: 2 }),
    ] {
        assert_eq!(read(bytes, Syntax::Toml), Err(error), "{bytes:?}");
        assert!(error.to_string().contains("UTF-8"), "{error}");
    }
}

#[test]
fn utf16_without_a_mark_and_utf32_are_rejected_by_name() {
    let text = "<Key>Zoë</Key>";
    let utf32 = |unit: fn(u32) -> [u8; 4]| -> Vec<u8> {
        let marked = format!("\u{feff}{text}");
        marked.chars().map(u32::from).flat_map(unit).collect()
    };
    for saved in [
        utf16_le(text),
        utf16_be(text),
        utf32(u32::to_le_bytes),
        utf32(u32::to_be_bytes),
    ] {
        for syntax in [Syntax::Plain, Syntax::Toml, Syntax::Json, Syntax::Xml] {
            let error = read(&saved, syntax).unwrap_err().to_string();
            assert!(
                error.contains("UTF-32, or UTF-16 without a byte-order mark"),
                "{error}"
            );
        }
    }
    assert_eq!(read(b"<a>\0</a>", Syntax::Xml).unwrap(), "<a>\0</a>");
}

#[test]
fn curly_quotes_in_the_syntax_are_straightened() {
    for (syntax, typed, meant) in [
        (Syntax::Toml, "a = “b”", "a = \"b\""),
        (
            Syntax::Toml,
            "a = „it’s \\\" “ # c",
            "a = \"it’s \\\" \" # c",
        ),
        (Syntax::Toml, "a = ‘b’ # don't", "a = 'b' # don't"),
        (Syntax::Toml, "a\u{a0}= [“b\", “c”]", "a = [\"b\", \"c\"]"),
        (Syntax::Json, "{“a”: “it’s”}", "{\"a\": \"it’s\"}"),
        (
            Syntax::Xml,
            "<a b=“c” d=‘e’>“f”</a>",
            "<a b=\"c\" d='e'>“f”</a>",
        ),
    ] {
        assert_eq!(read(typed.as_bytes(), syntax).unwrap(), meant, "{typed}");
    }
}

#[test]
fn quotes_and_spaces_inside_a_value_are_preserved() {
    for (syntax, text) in [
        (Syntax::Toml, "a = \"“b”\u{a0}\\\"“\" # “ don't ”\nb = 1"),
        (Syntax::Toml, "a = \"\"\"\n“b” \\\"\"\" “c\"\"\"\" # “\n"),
        (Syntax::Toml, "a = '''\n“b” 'c''''\nb = '“'"),
        (Syntax::Json, "{\"a\": \"he said “yes”, \\\"“\"}"),
        (
            Syntax::Xml,
            "<a b=\"“\"><!-- <“ --><![CDATA[<“]]>‘c’\u{a0}</a>",
        ),
        (Syntax::Plain, "“secret”"),
    ] {
        assert_eq!(read(text.as_bytes(), syntax).unwrap(), text, "{text}");
    }
}

/// Guessing where such a value ends could change its meaning.
#[test]
fn mismatched_quotes_are_rejected_with_the_line_number() {
    for (syntax, text, line) in [
        (Syntax::Toml, "a = 1\nb = \"c”\nd = \"e\"", 2),
        (Syntax::Toml, "a = \"b”", 1),
        (Syntax::Json, "{\n\n\"a”: \"b\"}", 3),
    ] {
        assert_eq!(
            read(text.as_bytes(), syntax),
            Err(TextError::MixedQuotes { line }),
            "{text}"
        );
    }
}
