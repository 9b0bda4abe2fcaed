//! Expands a scenario into cases by applying defaults, parameters and repeated steps.
//!
//! `"for_each": {"k": {"from": 0, "to": 140}, "how": ["fin", "rst"]}` creates one case for each
//! combination and substitutes its values for `{k}` and `{how}`. The fields of an object value are
//! available as `{case.field}`. A list element `{"repeat": {"i": …}, "steps": […]}` is replaced by its
//! steps, once for each value.

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Map, Value, json};

/// Longer values are labelled by their index instead, to keep case names readable.
const MAX_LABEL_LEN: usize = 24;

/// Adds what most scenarios omit: node `a` around `connection` or `connections`, node `nowhere`,
/// which refuses connections, and the call that builds the client.
pub(crate) fn apply_defaults(scenario: &mut Value) -> Result<()> {
    let scenario = scenario.as_object_mut().context("a scenario must be an object")?;
    let mut nodes = as_object(scenario.get("nodes"))?.clone();
    if !nodes.contains_key("a") {
        let only = scenario.remove("connection");
        let only = only.map(|script| json!({ "max_connections": 1, "connections": [script] }));
        let several = || Some(json!({ "connections": scenario.remove("connections")? }));
        nodes.extend(only.or_else(several).map(|node| ("a".to_owned(), node)));
    }
    nodes.insert("nowhere".into(), json!({ "listen": "never" }));

    let second = if nodes.contains_key("b") { "{addr:b}" } else { "{addr:nowhere}" };
    let client = scenario.get_mut("client").and_then(Value::as_array_mut).context("no `client`")?;
    if !client.iter().any(|step| step.pointer("/do/call/broker").is_some()) {
        let broker = json!({ "addresses": ["{addr:a}", second] });
        client.insert(0, json!({ "do": { "call": { "broker": broker } } }));
        for node in nodes.values_mut().filter_map(Value::as_object_mut) {
            node.entry("resets_hedges").or_insert(true.into());
        }
    }
    scenario.insert("nodes".into(), nodes.into());
    Ok(())
}

/// Which values of a scenario's `wire_parameter` become cases.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum WireVariants {
    /// Every value.
    Run,
    /// Only the middle value.
    Skip,
}

/// Returns the label and the expanded scenario of each case. The label is empty if there are no
/// parameters. With `only`, returns just the case with that label.
pub(crate) fn cases(
    mut scenario: Value,
    only: Option<&str>,
    variants: WireVariants,
) -> Result<Vec<(String, Value)>> {
    let mut cases = vec![(String::new(), Value::Null)];
    let parameters = scenario.as_object_mut().and_then(|object| object.remove("for_each"));
    let parameters = as_object(parameters.as_ref())?;
    let wire = scenario.as_object_mut().and_then(|object| object.remove("wire_parameter"));
    let is_wire = |name: &String| wire.as_ref().is_some_and(|wire| wire == name);
    ensure!(wire.is_none() || parameters.keys().any(is_wire), "`wire_parameter` is not in `for_each`");
    cases[0].1 = scenario;
    for (name, range) in parameters {
        let values = values(range).with_context(|| format!("for_each {name}"))?;
        let mut next = Vec::with_capacity(cases.len() * values.len());
        for (label, case) in &cases {
            for (index, value) in values.iter().enumerate() {
                let comma = if label.is_empty() { "" } else { "," };
                let label = format!("{label}{comma}{name}={}", text_of(value, index));
                let is_skipped = variants == WireVariants::Skip && is_wire(name) && index != values.len() / 2;
                if is_skipped || only.is_some_and(|only| !only.starts_with(&label)) {
                    continue;
                }
                let mut case = case.clone();
                substitute(&mut case, name, value);
                next.push((label, case));
            }
        }
        cases = next;
    }
    cases.retain(|(label, _)| only.is_none_or(|only| only == label));
    for (_, case) in &mut cases {
        unroll(case)?;
    }
    Ok(cases)
}

fn as_object(value: Option<&Value>) -> Result<&Map<String, Value>> {
    static NONE: std::sync::LazyLock<Map<String, Value>> = std::sync::LazyLock::new(Map::new);
    match value {
        None => Ok(&NONE),
        Some(Value::Object(object)) => Ok(object),
        Some(other) => bail!("{other} should be an object of parameters"),
    }
}

/// The elements of a list, or the inclusive range `{"from": 1, "to": 9}`.
fn values(range: &Value) -> Result<Vec<Value>> {
    if let Value::Array(list) = range {
        ensure!(!list.is_empty(), "a parameter needs at least one value");
        return Ok(list.clone());
    }
    let end = |name| range.get(name).and_then(Value::as_u64);
    match (end("from"), end("to"), as_object(Some(range))?.len()) {
        (Some(from), Some(to), 2) if from <= to => Ok((from..=to).map(Value::from).collect()),
        _ => bail!("{range} is neither a list nor {{\"from\": 1, \"to\": 9}}"),
    }
}

fn text_of(value: &Value, index: usize) -> String {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let plain = text.len() <= MAX_LABEL_LEN && text.bytes().all(|byte| byte.is_ascii_graphic());
    if plain && !text.is_empty() { text } else { format!("#{index}") }
}

/// Substitutes `value` for `{name}`. A string that is only the placeholder takes the value's JSON
/// type; otherwise the value is interpolated. The fields of an object are `{name.field}`.
fn substitute(target: &mut Value, name: &str, value: &Value) {
    for (field, inner) in value.as_object().into_iter().flatten() {
        substitute(target, &format!("{name}.{field}"), inner);
    }
    let placeholder = format!("{{{name}}}");
    match target {
        Value::String(text) if *text == placeholder => *target = value.clone(),
        Value::String(text) if text.contains(&placeholder) => {
            let inner = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            *text = text.replace(&placeholder, &inner);
        }
        Value::Array(list) => list.iter_mut().for_each(|item| substitute(item, name, value)),
        Value::Object(object) => object.values_mut().for_each(|item| substitute(item, name, value)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn unroll(value: &mut Value) -> Result<()> {
    match value {
        Value::Array(list) => {
            let mut flat = Vec::with_capacity(list.len());
            for item in std::mem::take(list) {
                match item.get("repeat") {
                    Some(repeat) => flat.extend(repeated(repeat, &item)?),
                    None => flat.push(item),
                }
            }
            *list = flat;
            list.iter_mut().try_for_each(unroll)
        }
        Value::Object(object) => object.values_mut().try_for_each(unroll),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Ok(()),
    }
}

fn repeated(repeat: &Value, item: &Value) -> Result<Vec<Value>> {
    let steps = item.get("steps").and_then(Value::as_array).context("`repeat` needs `steps`")?;
    ensure!(as_object(Some(item))?.len() == 2, "`repeat` allows no other field than `steps`");
    let parameters = as_object(Some(repeat))?;
    let (Some((name, range)), 1) = (parameters.iter().next(), parameters.len()) else {
        bail!("`repeat` needs exactly one parameter");
    };
    let mut all = Vec::new();
    for value in values(range)? {
        for step in steps {
            let mut step = step.clone();
            substitute(&mut step, name, &value);
            all.push(step);
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::WireVariants::{Run, Skip};
    use super::*;
    use serde_json::json;

    #[test]
    fn defaults_are_applied() {
        let broker = |addresses: [&str; 2]| json!({"do": {"call": {"broker": {"addresses": addresses}}}});
        let nowhere = json!({"listen": "never", "resets_hedges": true});
        let only = json!({"max_connections": 1, "connections": [["x"]], "resets_hedges": true});
        for (mut scenario, completed) in [
            (
                json!({"connection": ["x"], "client": []}),
                json!({"nodes": {"a": only, "nowhere": nowhere}, "client": [broker(["{addr:a}", "{addr:nowhere}"])]}),
            ),
            (
                json!({"nodes": {"b": {}}, "connections": [["x"]], "client": []}),
                json!({"nodes": {"a": {"connections": [["x"]], "resets_hedges": true},
                                 "b": {"resets_hedges": true}, "nowhere": nowhere},
                       "client": [broker(["{addr:a}", "{addr:b}"])]}),
            ),
            (
                json!({"client": [1, broker(["x", "y"])]}),
                json!({"nodes": {"nowhere": {"listen": "never"}}, "client": [1, broker(["x", "y"])]}),
            ),
        ] {
            apply_defaults(&mut scenario).unwrap();
            assert_eq!(scenario, completed);
        }
    }

    #[test]
    fn only_the_wire_parameter_is_skipped() {
        let scenario = json!({"wire_parameter": "k", "for_each": {"how": ["fin", "rst"], "k": [1, 2, 3]}});
        assert_eq!(cases(scenario.clone(), None, Run).unwrap().len(), 6);
        let labels: Vec<_> = cases(scenario, None, Skip).unwrap().into_iter().map(|case| case.0).collect();
        assert_eq!(labels, ["how=fin,k=2", "how=rst,k=2"]);
        assert!(cases(json!({"wire_parameter": "k"}), None, Run).is_err());
    }

    #[test]
    fn parameters_multiply_and_keep_their_type() {
        let scenario = json!({"for_each": {"how": ["fin", "rst"], "k": {"from": 1, "to": 2}}, "x": ["{k}", "{how}-{k}"]});
        let only = cases(scenario.clone(), Some("how=rst,k=1"), Run).unwrap();
        let cases = cases(scenario, None, Run).unwrap();
        assert_eq!(only, cases[2..3]);
        let labels: Vec<_> = cases.iter().map(|(label, _)| label.as_str()).collect();
        assert_eq!(labels, ["how=fin,k=1", "how=fin,k=2", "how=rst,k=1", "how=rst,k=2"]);
        assert_eq!(cases[3].1, json!({"x": [2, "rst-2"]}));
    }

    #[test]
    fn fields_of_an_object_parameter_are_substituted() {
        let scenario =
            json!({"for_each": {"case": [{"in": "1.5", "out": 2}]}, "x": ["{case.in}", "{case.out}"]});
        assert_eq!(cases(scenario, None, Run).unwrap()[0].1, json!({"x": ["1.5", 2]}));
    }

    #[test]
    fn steps_repeat_in_place() {
        let scenario =
            json!({"x": [0, {"repeat": {"i": {"from": 1, "to": 2}}, "steps": ["a{i}", "{i}"]}, 9]});
        assert_eq!(
            cases(scenario, None, Run).unwrap(),
            [(String::new(), json!({"x": [0, "a1", 1, "a2", 2, 9]}))]
        );
    }

    #[test]
    fn invalid_parameters_are_rejected() {
        for bad in [
            json!({"for_each": {"k": []}}),
            json!({"for_each": {"k": {"from": 2, "to": 1}}}),
            json!({"x": [{"repeat": {"i": [1]}}]}),
            json!({"x": [{"repeat": {"i": [1], "j": [1]}, "steps": []}]}),
            json!({"x": [{"repeat": {"i": [1]}, "steps": [], "more": 1}]}),
        ] {
            assert!(cases(bad.clone(), None, Run).is_err(), "{bad}");
        }
    }
}
