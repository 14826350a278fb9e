#![allow(clippy::unwrap_used)]
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn read(xml: &str) -> Result<String, String> {
    let read = plain(Bytes::copy_from_slice(xml.as_bytes()));
    read.map(|bytes| String::from_utf8(bytes.to_vec()).unwrap())
        .map_err(|error| {
            assert_eq!(error.code, "MalformedXML");
            let start = WireError::malformed_xml().message + ": ";
            error.message.strip_prefix(&start).unwrap().to_owned()
        })
}

/// s3s skips syntax that it does not support, so `<Key>a<![CDATA[b]]></Key>` would delete `a`.
#[test]
fn cdata_references_and_namespaces_are_read_as_in_s3() {
    for (sent, meant) in [
        (
            "<Key>a<![CDATA[b<&>]]]]></Key>",
            "<Key>ab&lt;&amp;&gt;]]</Key>",
        ),
        (
            "<a><Key><![CDATA[]]>x&amp;<![CDATA[y]]></Key><Key>z</Key></a>",
            "<a><Key>x&amp;y</Key><Key>z</Key></a>",
        ),
        ("<Key>&#128512;&#x1F600;&#13;</Key>", "<Key>😀😀&#13;</Key>"),
        (
            "<?xml version='1.0'?>\n<n:Delete xmlns:n=\"urn:x\">\n <n:Quiet>x</n:Quiet> </n:Delete>",
            "line 3: <Quiet> must be true or false, not `x`",
        ),
        (
            "<n:Delete xmlns:n=\"urn:x\">\n <n:Object><n:Key>a</n:Key></n:Object></n:Delete>",
            "<Delete xmlns:n=\"urn:x\">\n<Object><Key>a</Key></Object></Delete>",
        ),
    ] {
        assert_eq!(read(sent).unwrap_or_else(|why| why), meant);
    }
}

/// People paste values from web pages and use the syntax of other languages.
#[test]
fn loosely_written_values_are_normalized() {
    for (typed, meant) in [
        ("<Days> 30\n</Days>", "<Days>30</Days>"),
        (
            "<MaxAgeSeconds>\"2000\"</MaxAgeSeconds>",
            "<MaxAgeSeconds>2000</MaxAgeSeconds>",
        ),
        ("<Quiet>True</Quiet>", "<Quiet>true</Quiet>"),
        ("<Quiet>“false”</Quiet>", "<Quiet>false</Quiet>"),
        ("<Status> Enabled </Status>", "<Status>Enabled</Status>"),
        (
            "<Date>2026-12-31</Date>",
            "<Date>2026-12-31T00:00:00Z</Date>",
        ),
        (
            "<AllowedOrigin> 'https://example.org'\r\n</AllowedOrigin>",
            "<AllowedOrigin>https://example.org</AllowedOrigin>",
        ),
        (
            "<a xmlns=“c”><Days>&#x31;<![CDATA[0]]></Days></a>",
            "<a xmlns=\"c\"><Days>10</Days></a>",
        ),
    ] {
        assert_eq!(read(typed).unwrap(), meant);
    }
}

#[test]
fn keys_and_tags_are_preserved_exactly() {
    for xml in [
        "<Delete><Object><Key> “a” \r\n\u{a0}\"</Key></Object><Quiet>true</Quiet></Delete>",
        "<Tag><Key>'k'</Key><Value>\"v\" </Value></Tag>",
        "<Prefix> a</Prefix>",
        "{\"Statement\": “no XML”}",
        "",
    ] {
        assert_eq!(read(xml).unwrap(), xml.replace('\r', "&#13;"));
    }
}

/// `3O` with a letter would be read as 3 days, and delete objects early.
#[test]
fn invalid_value_is_rejected_with_its_line_number() {
    for (xml, why) in [
        (
            "<a>\n<Days>3O</Days></a>",
            "line 2: <Days> must be a whole number, not `3O`",
        ),
        (
            "<Days>1,000</Days>",
            "line 1: <Days> must be a whole number, not `1,000`",
        ),
        ("<Days/>", "line 1: <Days> must be a whole number, not ``"),
        (
            "<Quiet>maybe</Quiet>",
            "line 1: <Quiet> must be true or false, not `maybe`",
        ),
        (
            "<a>\r\n<b>\r\n</a>",
            "line 3: expected `</b>`, but `</a>` was found",
        ),
        ("<a>\n<b>", "line 2: <b> has no end tag"),
        ("<a/>\n<b/>", "line 2: <b> follows the end of the document"),
        ("<!DOCTYPE x []><x/>", "line 1: a DOCTYPE is not allowed"),
        ("<!-- nothing -->", "line 1: there is no XML element"),
        (
            "<a>&nbsp;</a>",
            "line 1: unknown XML entity &nbsp;; use the character itself",
        ),
    ] {
        assert_eq!(read(xml).unwrap_err(), why, "{xml}");
    }
    for many in [
        "<a>".repeat(100),
        format!("<a>{}</a>", "<b/>".repeat(200_000)),
    ] {
        let why = read(&many).map(|read| read.len()).unwrap_err();
        assert!(why.contains("too many"), "{why}");
    }
    let latin = plain(Bytes::from_static(b"<a>\n\xe4</a>")).unwrap_err();
    assert!(latin.message.contains("line 2 is not in UTF-8"));
}

/// An operation may detect an error only after the document was normalized.
#[test]
fn elements_stay_on_their_lines() {
    for (sent, meant) in [
        (
            "<?xml version='1.0'?>\r\n\n<a>\n\t<Key>x\ny</Key>\n\n</a>",
            "\n\n<a>\n<Key>x\ny</Key></a>",
        ),
        (
            "<a\n xmlns='c'>\n<Days>\n7\n</Days>\n<Days>8</Days></a>",
            "<a\n xmlns='c'>\n<Days>7</Days>\n\n\n<Days>8</Days></a>",
        ),
    ] {
        assert_eq!(read(sent).unwrap(), meant);
    }
}

#[test]
fn unusable_document_is_explained() {
    for (xml, why) in [
        ("", "the request has no XML body"),
        ("Tagging: []", "line 1: there is no XML element"),
        (
            "<Tagging><TagSet>\n<Tag><Key>a</Key></Tag></TagSet></Tagging>",
            "line 2: <Tag> needs <Value>",
        ),
        (
            "<Tagging><Tags/></Tagging>",
            "line 1: <Tagging> needs <TagSet>",
        ),
        (
            "<LifecycleConfiguration><Rule><Status>enabled</Status></Rule></LifecycleConfiguration>",
            "line 1: <Status> must be Enabled or Disabled, not `enabled`",
        ),
        (
            "<Delete><Objects><Key>a</Key></Objects></Delete>",
            "line 1: <Delete> needs <Object>",
        ),
        (
            "<Delete><Object><Keys>a</Keys><Key>b</Key></Object></Delete>",
            "line 1: <Keys> is not known here; did you mean <Key>?",
        ),
        (
            "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>tomorrow</RetainUntilDate></Retention>",
            "line 1: <RetainUntilDate> must be a time like 2026-12-31T00:00:00Z, not `tomorrow`",
        ),
    ] {
        assert_eq!(explain::explain(xml.as_bytes()).unwrap(), why, "{xml}");
    }
    let complete = b"<Tagging><TagSet><Tag><Key>a</Key><Value/></Tag></TagSet></Tagging>";
    assert_eq!(explain::explain(complete), None);
}

/// Some programs add a byte-order mark to text that already has one.
#[test]
fn leading_byte_order_marks_are_ignored() {
    for marks in ["\u{feff}", "\u{feff}\u{feff}\u{feff}"] {
        let read = read(&format!("{marks}<Delete>\n<Quiet>ü</Quiet></Delete>"));
        assert_eq!(
            read.unwrap_err(),
            "line 2: <Quiet> must be true or false, not `ü`"
        );
    }
}

#[test]
fn doubtful_dates_and_checksums_are_left_for_the_operation_to_reject() {
    for xml in [
        "<Date>31-Dec-99 00:00 GMT</Date>",
        "<Date>0001-01-01T00:00:00Z</Date>",
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>e</ETag><CRC32>x</CRC32></Part></CompleteMultipartUpload>",
    ] {
        assert_eq!(read(xml).unwrap(), xml);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn remarks_never_change_a_part_list(root in "X[a-z]{0,9}", remarks in "(<Size>1</Size>|<ChecksumSHA1/>|<Note/>){0,4}", parts in 1..5) {
        let list = |root: &str, remarks: &str| {
            let part = |n| format!("<Part><PartNumber>{n}</PartNumber>{remarks}<ETag>e</ETag></Part>{remarks}");
            format!("<{root}>{}</{root}>", (1..=parts).map(part).collect::<Vec<_>>().concat())
        };
        prop_assert_eq!(read(&list(&root, &remarks)), Ok(list("CompleteMultipartUpload", "")));
    }

    #[test]
    fn no_value_is_dropped_from_a_deletion_or_a_rule(name in "[A-Za-z]{1,9}", at in 0_usize..7) {
        for xml in [
            "<Delete><Object><Key>a</Key></Object></Delete>",
            "<LifecycleConfiguration><Rule><Filter></Filter></Rule></LifecycleConfiguration>",
        ] {
            let (mut tags, added) = (xml.split_inclusive('>').collect::<Vec<_>>(), format!("<{name}>7</{name}>"));
            tags.insert(at, &added);
            prop_assert!(read(&tags.concat()).ok().is_none_or(|read| read.contains(&added)));
        }
    }
}
