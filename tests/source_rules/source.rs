//! Reads a source file as a flat list of tokens. It finds the tokens that are compiled for tests only, the
//! modules that the file imports, and the number of code lines. It must not know the rules.

use std::fs;
use std::path::Path;

use proc_macro2::{Delimiter, Spacing, Span, TokenStream, TokenTree};

/// A token of code. Comments and documentation produce no tokens.
#[derive(Clone)]
pub(crate) struct Token {
    pub(crate) text: String,
    pub(crate) first_line: usize,
    last_line: usize,
    /// Whether the token belongs to an item under `#[cfg(test)]` or `#[test]`.
    test: bool,
}

impl Token {
    fn new(text: &impl ToString, span: Span) -> Self {
        let (first_line, last_line) = (span.start().line, span.end().line);
        Self { text: text.to_string(), first_line, last_line, test: false }
    }
}

/// The code that a ban applies to: only shipped code, or test code, too.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Scope {
    Shipped,
    TestsToo,
}

/// A source file and its tokens.
pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) text: String,
    pub(crate) tokens: Vec<Token>,
    /// Whether the whole file is a module under `#[cfg(test)]`.
    test: bool,
}

impl File {
    pub(crate) fn new(path: &str, text: &str) -> Self {
        let stream: TokenStream = text.parse().unwrap_or_else(|error| panic!("{path}: {error}"));
        let mut tokens = Vec::new();
        flatten(stream, &mut tokens);
        let mut tokens = without_docs(&tokens);
        mark_tests(&mut tokens);
        Self { path: path.to_owned(), text: text.to_owned(), tokens, test: false }
    }

    pub(crate) fn breach(&self, line: usize, what: &str) -> String {
        format!("{}:{line}: {what}", self.path)
    }

    pub(crate) fn is_test(&self, token: &Token) -> bool {
        self.test || token.test
    }

    /// Returns a violation for each place where one of `patterns` occurs. Spaces separate the tokens of a
    /// pattern.
    pub(crate) fn bans(&self, patterns: &[&str], scope: Scope, instead: &str) -> Vec<String> {
        let mut breaches = Vec::new();
        for pattern in patterns {
            let words: Vec<&str> = pattern.split(' ').collect();
            for window in self.tokens.windows(words.len()) {
                let found = window.iter().zip(&words).all(|(token, word)| token.text == *word);
                if found && (scope == Scope::TestsToo || !self.is_test(&window[0])) {
                    let what = format!("`{}` is not allowed here; {instead}", words.concat());
                    breaches.push(self.breach(window[0].first_line, &what));
                }
            }
        }
        breaches
    }

    /// Returns the names directly below the module of a folder that the file uses, in `use` items and in paths that
    /// start with `crate` or `super`. An import of that module itself has the name `self`.
    pub(crate) fn named_below(&self, folder: &str) -> Vec<Token> {
        let folder: Vec<&str> = folder.split('/').collect();
        let own = self.path.trim_end_matches(".rs").trim_end_matches("/mod").trim_end_matches("/lib");
        let (mut braces, mut named) = (Vec::new(), Vec::<Token>::new());
        for (at, token) in self.tokens.iter().enumerate() {
            let before =
                |back: usize| at.checked_sub(back).map_or("", |index| self.tokens[index].text.as_str());
            match token.text.as_str() {
                // The name, if the brace opens a module.
                "{" => braces.push((before(2) == "mod").then(|| before(1))),
                "}" => drop(braces.pop()),
                "crate" | "super"
                    if !["::", "in"].contains(&before(1)) && self.tokens[at + 1].text == "::" =>
                {
                    let module = own.split('/').chain(braces.iter().flatten().copied()).collect();
                    for path in paths(&self.tokens[at..], module) {
                        let Some(below) = path.strip_prefix(&folder[..]) else { continue };
                        named.push(Token { text: (*below.first().unwrap_or(&"self")).into(), ..*token });
                    }
                }
                _ => {}
            }
        }
        named.dedup_by(|one, other| one.text == other.text && one.first_line == other.first_line);
        named
    }
}

/// Counts the lines that hold at least one of `tokens`. Tokens of test items do not count.
pub(crate) fn code_lines(tokens: &[Token]) -> usize {
    let code = tokens.iter().filter(|token| !token.test);
    let mut lines: Vec<usize> = code.flat_map(|token| token.first_line..=token.last_line).collect();
    lines.sort_unstable();
    lines.dedup();
    lines.len()
}

/// Follows the path that begins `tokens` from `module`, and returns where it leads: with `{…}`, to several places.
fn paths<'a>(tokens: &'a [Token], mut module: Vec<&'a str>) -> Vec<Vec<&'a str>> {
    match tokens[0].text.as_str() {
        "{" => {
            let (mut all, mut at, end) = (Vec::new(), 1, closing(tokens, 0));
            while at < end {
                if ["{", ","].contains(&tokens[at - 1].text.as_str()) {
                    all.extend(paths(&tokens[at..], module.clone()));
                }
                at = closing(tokens, at) + 1;
            }
            return all;
        }
        "crate" => module.truncate(1),
        "super" => drop(module.pop()),
        "self" => {}
        name => module.push(name),
    }
    if tokens[1].text == "::" { paths(&tokens[2..], module) } else { vec![module] }
}

/// Flattens the token tree into a list. `::` becomes one token.
fn flatten(stream: TokenStream, row: &mut Vec<Token>) {
    let mut joint = false;
    for tree in stream {
        let colon = matches!(&tree, TokenTree::Punct(punct) if punct.as_char() == ':');
        match (&tree, row.last_mut()) {
            (TokenTree::Group(group), _) => {
                let (open, close) = match group.delimiter() {
                    Delimiter::Brace => ("{", "}"),
                    Delimiter::Bracket => ("[", "]"),
                    Delimiter::Parenthesis => ("(", ")"),
                    Delimiter::None => ("", ""),
                };
                row.push(Token::new(&open, group.span_open()));
                flatten(group.stream(), row);
                row.push(Token::new(&close, group.span_close()));
            }
            (_, Some(last)) if colon && joint => last.text.push(':'),
            _ => row.push(Token::new(&tree, tree.span())),
        }
        joint = colon && matches!(&tree, TokenTree::Punct(punct) if punct.spacing() == Spacing::Joint);
    }
}

/// Removes doc comments. The parser delivers them as `#[doc = "…"]` and `#![doc = "…"]`.
fn without_docs(row: &[Token]) -> Vec<Token> {
    let begins = |at: usize, words: &[&str]| {
        row.len() >= at + words.len() && row[at..].iter().zip(words).all(|(token, word)| token.text == *word)
    };
    let mut kept = Vec::new();
    let mut at = 0;
    while at < row.len() {
        if begins(at, &["#", "[", "doc", "="]) {
            at += 6;
        } else if begins(at, &["#", "!", "[", "doc", "="]) {
            at += 7;
        } else {
            kept.push(row[at].clone());
            at += 1;
        }
    }
    kept
}

/// Marks the tokens of each item under `#[test]` or under a `#[cfg(…)]` that requires `test`. Fields,
/// variants and match arms are not items, so they stay unmarked.
fn mark_tests(tokens: &mut [Token]) {
    const ITEMS: &str = "mod fn use impl const static struct enum type trait macro_rules let";
    for start in 0..tokens.len() {
        let (mut at, mut test) = (start, false);
        // An item starts with its attributes. Its visibility comes next, then its keyword.
        while at + 2 < tokens.len() && tokens[at].text == "#" && tokens[at + 1].text == "[" {
            let end = closing(tokens, at + 1);
            let has = |word: &str| tokens[at..end].iter().any(|token| token.text == word);
            let cfg = tokens[at + 2].text == "cfg" && !has("not") && !has("any");
            test |= has("test") && (cfg || end == at + 3);
            at = end + 1;
        }
        if !test {
            continue;
        }
        if tokens.get(at).is_some_and(|token| token.text == "pub") {
            at += 1;
            at = if tokens[at].text == "(" { closing(tokens, at) + 1 } else { at };
        }
        if tokens.get(at).is_some_and(|token| ITEMS.split(' ').any(|item| item == token.text)) {
            let end = item_end(tokens, at);
            tokens[start..=end].iter_mut().for_each(|token| token.test = true);
        }
    }
}

/// Returns the index of the bracket that closes the one at `open`.
fn closing(tokens: &[Token], open: usize) -> usize {
    let mut depth = 0_usize;
    for (at, token) in tokens.iter().enumerate().skip(open) {
        match token.text.as_str() {
            "{" | "(" | "[" => depth += 1,
            "}" | ")" | "]" => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return at;
        }
    }
    tokens.len() - 1
}

/// Returns the index of the last token of the item that begins at `start`: its `;` or the end of its first
/// braces.
pub(crate) fn item_end(tokens: &[Token], start: usize) -> usize {
    let mut at = start;
    while at < tokens.len() {
        match tokens[at].text.as_str() {
            ";" => return at,
            "{" => return closing(tokens, at),
            "(" | "[" => at = closing(tokens, at),
            _ => {}
        }
        at += 1;
    }
    tokens.len() - 1
}

/// Returns the path and the text of every Rust file below `folder`. Paths start at the root of the
/// repository.
pub(crate) fn rust_files(folder: &str) -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = Vec::new();
    let mut folders = vec![root.join(folder)];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("the folder can be listed") {
            let path = entry.expect("the folder can be listed").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let inside = path.strip_prefix(root).expect("the path is below the root").to_string_lossy();
                files.push((
                    inside.into_owned(),
                    fs::read_to_string(&path).expect("a source file can be read"),
                ));
            }
        }
    }
    files
}

/// Reads every file below `src`.
pub(crate) fn sources() -> Vec<File> {
    let mut files: Vec<File> = rust_files("src").iter().map(|(path, text)| File::new(path, text)).collect();
    files.sort_by(|one, other| one.path.cmp(&other.path));
    let tests: Vec<String> = files.iter().flat_map(test_modules).collect();
    for file in &mut files {
        file.test = tests.iter().any(|module| file.path.starts_with(module));
    }
    files
}

/// Returns the possible paths of the test-only modules that a file declares with `mod name;`. A path is
/// either a file or, with a trailing `/`, a folder.
pub(crate) fn test_modules(file: &File) -> Vec<String> {
    let stem = file.path.trim_end_matches(".rs");
    let folder = stem.trim_end_matches("/mod").trim_end_matches("/lib");
    let declared = file.tokens.windows(3).filter(|three| three[0].text == "mod" && three[2].text == ";");
    let names = declared.filter(|three| file.is_test(&three[0])).map(|three| &three[1].text);
    names.flat_map(|name| [format!("{folder}/{name}.rs"), format!("{folder}/{name}/")]).collect()
}
