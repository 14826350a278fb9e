//! Replaces curly quotes, as produced by word processors and web pages, where the syntax requires
//! straight ones.

use std::borrow::Cow;

use super::{Syntax, TextError};

const DOUBLE: [char; 4] = ['“', '”', '„', '‟'];
const SINGLE: [char; 4] = ['‘', '’', '‚', '‛'];
const NO_BREAK_SPACE: char = '\u{a0}';

/// The straight equivalent of a curly quote.
fn meant(character: char, syntax: Syntax) -> Option<char> {
    if DOUBLE.contains(&character) {
        Some('"')
    } else if SINGLE.contains(&character) && syntax != Syntax::Json {
        Some('\'')
    } else {
        None
    }
}

/// The lexical context of a character.
#[derive(Clone, Copy, PartialEq, Eq)]
enum QuoteContext {
    /// Outside any value, among names, numbers and punctuation. In XML: inside a tag.
    Bare,
    /// Between XML tags.
    Between,
    /// In a value that began with this straight quote.
    Quoted(char),
    /// In a value that began with the curly form of this quote.
    Curly(char),
    /// In a comment or multi-line value that ends with this delimiter.
    Until(&'static str),
}

/// The context that starts at `rest`, and the length of its opening delimiter.
fn opened(rest: &str, syntax: Syntax) -> Option<(QuoteContext, usize)> {
    let words: &[(&str, QuoteContext)] = match syntax {
        Syntax::Toml => &[
            ("#", QuoteContext::Until("\n")),
            ("\"\"\"", QuoteContext::Until("\"\"\"")),
            ("'''", QuoteContext::Until("'''")),
            ("\"", QuoteContext::Quoted('"')),
            ("'", QuoteContext::Quoted('\'')),
        ],
        Syntax::Xml => &[
            (">", QuoteContext::Between),
            ("\"", QuoteContext::Quoted('"')),
            ("'", QuoteContext::Quoted('\'')),
        ],
        _ => &[("\"", QuoteContext::Quoted('"'))],
    };
    let (word, context) = words.iter().find(|(word, _)| rest.starts_with(word))?;
    Some((*context, word.len()))
}

/// Replaces curly quotes and no-break spaces that do not belong to a value.
pub(crate) fn straighten(text: Cow<'_, str>, syntax: Syntax) -> Result<Cow<'_, str>, TextError> {
    let is_odd = |c: char| c == NO_BREAK_SPACE || meant(c, syntax).is_some();
    if syntax == Syntax::Plain || !text.contains(is_odd) {
        return Ok(text);
    }
    let is_xml = syntax == Syntax::Xml;
    let outside = if is_xml {
        QuoteContext::Between
    } else {
        QuoteContext::Bare
    };
    let mut out = String::with_capacity(text.len());
    let mut context = outside;
    let (mut line, mut line_has_curly) = (1, false);
    let mut rest = &*text;
    while let Some(character) = rest.chars().next() {
        let quote = meant(character, syntax);
        let mut taken = character.len_utf8();
        let mut written = character;
        let escapes = !is_xml
            && matches!(
                context,
                QuoteContext::Quoted('"')
                    | QuoteContext::Curly('"')
                    | QuoteContext::Until("\"\"\"")
            );
        match context {
            _ if escapes && character == '\\' => {
                taken += rest[1..].chars().next().map_or(0, char::len_utf8);
            }
            QuoteContext::Bare => match (quote, opened(rest, syntax)) {
                (Some(straight), _) => {
                    (written, context) = (straight, QuoteContext::Curly(straight))
                }
                (None, Some(next)) => (context, taken) = next,
                (None, None) if character == NO_BREAK_SPACE => written = ' ',
                (None, None) => {}
            },
            QuoteContext::Between if rest.starts_with("<!--") => {
                context = QuoteContext::Until("-->")
            }
            QuoteContext::Between if rest.starts_with("<![CDATA[") => {
                context = QuoteContext::Until("]]>")
            }
            QuoteContext::Between if character == '<' => context = QuoteContext::Bare,
            QuoteContext::Between => {}
            QuoteContext::Until(end) if rest.starts_with(end) => {
                // A value may itself end with quotes: `"""so "quoted""""`.
                let more = rest[end.len()..]
                    .chars()
                    .take_while(|c| end.ends_with(*c) && *c != '\n' && !is_xml);
                taken = end.len() + more.count();
                context = outside;
            }
            QuoteContext::Until(_) => {}
            QuoteContext::Quoted(end) if character == end => context = QuoteContext::Bare,
            QuoteContext::Curly(end) if character == end || quote == Some(end) => {
                (written, context) = (end, QuoteContext::Bare);
            }
            // A value in a single pair of quotes cannot span lines.
            QuoteContext::Quoted(_) | QuoteContext::Curly(_) if character == '\n' && !is_xml => {
                if line_has_curly {
                    return Err(TextError::MixedQuotes { line });
                }
                context = QuoteContext::Bare;
            }
            QuoteContext::Quoted(_) | QuoteContext::Curly(_) => {}
        }
        if written == character {
            out.push_str(&rest[..taken]);
        } else {
            out.push(written);
        }
        line_has_curly |= quote.is_some();
        if rest[..taken].contains('\n') {
            (line, line_has_curly) = (line + 1, false);
        }
        rest = &rest[taken..];
    }
    let is_open = matches!(context, QuoteContext::Quoted(_) | QuoteContext::Curly(_));
    if is_open && line_has_curly {
        return Err(TextError::MixedQuotes { line });
    }
    Ok(Cow::Owned(out))
}
