use super::*;

fn read(text: &str) -> Result<Vec<Node>, String> {
    documents(text).collect()
}

#[test]
fn scalars_keep_their_types() {
    let text = |text: &str| Node::Text(text.to_owned());
    let texts = ["yes", "off", "tRUE", "010", "1_000", "12e4567", "inf", "1:30", "2001-01-01"];
    let others = [
        ("True", Node::Bool(true)),
        ("0x10", Node::Integer(16)),
        ("0o10", Node::Integer(8)),
        ("8.5e+09", Node::Float(8.5e9)),
        ("~", Node::Null),
        ("'null'", text("null")),
        ("!unsafe a", text("a")),
        (">\n  a\n", text("a\n")),
        ("| # >\n  \"a\\\n  b", text("\"a\\\nb")),
    ];
    for (written, want) in texts.map(|word| (word, text(word))).into_iter().chain(others) {
        assert_eq!(
            read(&format!("é: {written}")),
            Ok(vec![Node::Mapping(vec![("é".into(), want)])]),
            "{written}"
        );
    }
}

#[test]
fn documents_and_lines_are_counted_from_the_start() {
    assert_eq!(read("# a\n---\n---\n1\n...\n---\n"), Ok(vec![Node::Null, Node::Integer(1), Node::Null]));
    let error = documents::<Vec<u8>>("- 1\n---\n- 2\n- x\n").find_map(Result::err).expect("no number");
    assert!(error.starts_with("[1]: ") && error.contains("line 4"), "{error}");
}

#[test]
fn a_key_without_a_value_is_an_empty_mapping_or_list() {
    use std::collections::BTreeMap;
    let read = only_document::<BTreeMap<String, BTreeMap<String, Vec<u8>>>>;
    let want = read("é: {}\nb: {c: []}").expect("valid");
    for text in ["é:\nb:\n  c:", "---\né:  # none\n#  x: []\nb:\n  c: \r\n", "{é: , b: {c: }}"] {
        assert_eq!(read(text).as_ref(), Ok(&want), "{text:?}");
    }
}

#[test]
fn what_libyaml_accepts_is_read() {
    let want = read("a: [b, c]").expect("valid").remove(0);
    for text in [
        "a: ['b'#1\n  , c]#2",
        "a: [\n\tb, # 1\n\t'c'\n\t]",
        "# it's\u{2028}a: [b, c]",
        "---\n\u{feff}a: [b, c]",
        "{a: [b, c]}}",
        "a: [b, c]\n%YAML 1.1\n---\n",
    ] {
        assert_eq!(documents(text).next(), Some(Ok(want.clone())), "{text:?}");
    }
    read("a:\n\tb: c").expect_err("a tab indents no block");
}

#[test]
fn nesting_and_aliases_are_limited() {
    // Files are read on the main thread. Unoptimized, the deepest nesting needs more than a test's stack.
    #[allow(clippy::disallowed_methods, reason = "the test needs a stack of a known size")]
    let thread = std::thread::Builder::new().stack_size(8 << 20).spawn(check_limits);
    thread.expect("a thread").join().expect("no panic");
}

fn check_limits() {
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    let copies = |count| format!("---\n- &a {}\n{}", "x".repeat(10_000), "- *a\n".repeat(count));
    let doubling: String = (0..40).map(|n| format!("- &{} [*{n}, *{n}]\n", n + 1)).collect();
    for text in [nested(DEPTH_MAX), copies(1000)] {
        read(&text).expect("within the limits");
    }
    for (text, want) in [
        (nested(DEPTH_MAX + 1), "nested more than 128"),
        ("[".repeat(400_000), "nested more than 128"),
        ("- ".repeat(400_000), "nested more than 128"),
        (copies(2000), "aliases expand"),
        (copies(1000).repeat(2), "aliases expand"),
        (format!("- &0 x\n{doubling}"), "aliases expand"),
        ("&a [*a, *a]".to_owned(), "ecursive"),
    ] {
        let error = read(&text).map(drop).expect_err(want);
        assert!(error.contains(want), "{want}: {error}");
    }
}
