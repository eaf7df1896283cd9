//! Pretty-prints stored JSON without parsing it, which preserves large numbers and the order of fields.

/// Maximum indentation level. This bounds the size of the output for deeply nested input.
const MAX_DEPTH: usize = 16;

/// Puts each field and element of `json` on its own line. Invalid JSON is accepted, and only its whitespace changes.
pub(super) fn indent(json: &str) -> String {
    let mut out = String::with_capacity(json.len() * 2);
    let mut depth = 0_usize;
    let mut characters = json.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' => copy_string(&mut characters, &mut out),
            '{' | '[' => {
                out.push(character);
                if let Some(close) = characters.next_if(|next| matches!(next, '}' | ']')) {
                    out.push(close);
                } else {
                    depth += 1;
                    start_line(&mut out, depth);
                }
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                start_line(&mut out, depth);
                out.push(character);
            }
            ',' => {
                out.push(character);
                start_line(&mut out, depth);
            }
            ':' => out.push_str(": "),
            ' ' | '\t' | '\n' | '\r' => {}
            _ => out.push(character),
        }
    }
    out
}

/// Copies a string whose opening quote has already been consumed.
fn copy_string(characters: &mut impl Iterator<Item = char>, out: &mut String) {
    out.push('"');
    while let Some(character) = characters.next() {
        out.push(character);
        match character {
            '"' => return,
            '\\' => out.extend(characters.next()),
            _ => {}
        }
    }
}

fn start_line(out: &mut String, depth: usize) {
    out.push('\n');
    out.extend(std::iter::repeat_n("  ", depth.min(MAX_DEPTH)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_matches_serde_json() {
        let value = serde_json::json!({"a": [1, {}, [], {"b": null}], "c\\": "x, \"y\": [z] \\"});
        assert_eq!(indent(&value.to_string()), format!("{value:#}"));
        assert_eq!(
            indent("[340282366920938463463374607431768211455]"),
            "[\n  340282366920938463463374607431768211455\n]"
        );
    }

    #[test]
    fn unbalanced_input_has_bounded_output() {
        assert!(indent(&"[".repeat(10_000)).len() < 10_000 * 40);
        assert_eq!(indent("]\"a\\"), "\n]\"a\\");
    }
}
