//! Prepared query templates: one definition serves all names with its prefix (`spec/semantics.md`
//! 17.4).

use super::expression::{ExpressionError, Interpolated, Scope};
use regex::Regex;
use tribune_filter::go_regex::{self, RegexError};
use tribune_types::PreparedQuery;
use tribune_types::prepared_query::ServiceQuery;

/// The only template type.
const NAME_PREFIX_MATCH: &str = "name_prefix_match";

/// Maximum total length of a template's strings that contain expressions, in bytes.
const MAX_EXPRESSION_BYTES: usize = 16 << 10;

/// Maximum length of the name and segment that a template is rendered for, in bytes. Each
/// expression may copy them.
const MAX_NAME_BYTES: usize = 1 << 10;

/// A compiled template.
#[derive(Clone, Debug)]
pub struct Template {
    regexp: Option<Regex>,
    /// The parsed strings, in the order of [`visit`].
    strings: Vec<Interpolated>,
}

/// The variables and capture groups of one lookup.
struct Lookup<'a> {
    prefix: &'a str,
    full: &'a str,
    segment: &'a str,
    groups: Vec<String>,
}

impl Scope for Lookup<'_> {
    fn variable(&self, name: &str) -> Option<String> {
        let value = match name {
            "name.full" => self.full,
            "name.prefix" => self.prefix,
            "name.suffix" => self.full.strip_prefix(self.prefix).unwrap_or(self.full),
            "agent.segment" => self.segment,
            _ => return None,
        };
        Some(value.to_owned())
    }

    fn group(&self, number: i64) -> String {
        usize::try_from(number).ok().and_then(|number| self.groups.get(number)).cloned().unwrap_or_default()
    }
}

impl Template {
    /// Compiles a template and test-renders it for its own name.
    ///
    /// # Errors
    /// Returns `Bad Template.Type ...`, `Bad Regexp: ...`, `Bad format ...` or `Bad evaluation
    /// ...`.
    pub fn compile(query: &PreparedQuery) -> Result<Template, TemplateError> {
        if query.template.kind != NAME_PREFIX_MATCH {
            return Err(TemplateError::UnknownType(query.template.kind.clone()));
        }
        let (mut strings, mut expression_bytes) = (Vec::new(), 0);
        visit(&mut query.service.clone(), &mut |path, text| {
            expression_bytes += if text.contains("${") { text.len() } else { 0 };
            if expression_bytes > MAX_EXPRESSION_BYTES {
                return Err(TemplateError::TooLarge(path.to_owned()));
            }
            let parsed = Interpolated::parse(text).map_err(|source| TemplateError::Parse {
                value: text.clone(),
                path: path.to_owned(),
                source,
            })?;
            strings.push(parsed);
            Ok(())
        })?;
        let regexp = match query.template.regexp.as_str() {
            "" => None,
            pattern => Some(go_regex::compile(pattern).map_err(TemplateError::Regexp)?),
        };
        let template = Template { regexp, strings };
        template.render(query, &query.name, "")?;
        Ok(template)
    }

    /// Renders the definition for a name. `segment` is the requesting agent's network segment.
    ///
    /// # Errors
    /// Returns `Bad evaluation ...` if an expression fails or the name is too long.
    pub fn render(&self, query: &PreparedQuery, name: &str, segment: &str) -> Result<PreparedQuery, TemplateError> {
        if name.len().max(segment.len()) > MAX_NAME_BYTES {
            return Err(TemplateError::NameTooLong);
        }
        let captures = self.regexp.as_ref().and_then(|regexp| regexp.captures(name));
        let group = |group: Option<regex::Match<'_>>| group.map_or_else(String::new, |group| group.as_str().to_owned());
        let groups = captures.map(|captures| captures.iter().map(group).collect()).unwrap_or_default();
        let lookup = Lookup { prefix: &query.name, full: name, segment, groups };
        let mut rendered = query.clone();
        let mut strings = self.strings.iter();
        visit(&mut rendered.service, &mut |path, text| {
            let parsed = strings.next().expect("a definition has the strings it was parsed from");
            let value = parsed.render(&lookup);
            *text = value.map_err(|source| TemplateError::Evaluate {
                value: text.clone(),
                path: path.to_owned(),
                source,
            })?;
            Ok(())
        })?;
        if rendered.template.remove_empty_tags
            && let Some(tags) = &mut rendered.service.tags
        {
            tags.retain(|tag| !tag.is_empty());
        }
        Ok(rendered)
    }
}

/// Callback that receives a string's field path and the string.
type Visitor<'a> = dyn FnMut(&str, &mut String) -> Result<(), TemplateError> + 'a;

/// Visits every string of a definition that may contain expressions, always in the same order.
fn visit(service: &mut ServiceQuery, visitor: &mut Visitor<'_>) -> Result<(), TemplateError> {
    visitor(".Service", &mut service.service)?;
    visitor(".SamenessGroup", &mut service.sameness_group)?;
    visit_list(".Failover.Datacenters", service.failover.datacenters.as_deref_mut(), visitor)?;
    for (at, target) in service.failover.targets.iter_mut().flatten().enumerate() {
        visitor(&format!(".Failover.Targets[{at}].Peer"), &mut target.peer)?;
        visitor(&format!(".Failover.Targets[{at}].Datacenter"), &mut target.datacenter)?;
    }
    visit_list(".IgnoreCheckIDs", service.ignore_check_ids.as_deref_mut(), visitor)?;
    visitor(".Near", &mut service.near)?;
    visit_list(".Tags", service.tags.as_deref_mut(), visitor)?;
    for (name, map) in [(".NodeMeta", &mut service.node_meta), (".ServiceMeta", &mut service.service_meta)] {
        for (key, value) in map.iter_mut().flatten() {
            visitor(&format!("{name}[{key}]"), value)?;
        }
    }
    visitor(".Peer", &mut service.peer)
}

fn visit_list(path: &str, strings: Option<&mut [String]>, visitor: &mut Visitor<'_>) -> Result<(), TemplateError> {
    let mut strings = strings.into_iter().flatten().enumerate();
    strings.try_for_each(|(at, text)| visitor(&format!("{path}[{at}]"), text))
}

/// An error compiling or rendering a template.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error("Bad Template.Type '{0}'")]
    UnknownType(String),
    #[error("Bad Regexp: {0}")]
    Regexp(#[source] RegexError),
    #[error("Bad format in Service{0}: expressions exceed {MAX_EXPRESSION_BYTES} bytes")]
    TooLarge(String),
    #[error("Bad format '{value}' in Service{path}: {source}")]
    Parse { value: String, path: String, source: ExpressionError },
    #[error("Bad evaluation: name or segment is longer than {MAX_NAME_BYTES} bytes")]
    NameTooLong,
    #[error("Bad evaluation for '{value}' in Service{path}: {source}")]
    Evaluate { value: String, path: String, source: ExpressionError },
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use tribune_types::prepared_query::QueryTemplate;

    fn query(name: &str, service: &str, regexp: &str) -> PreparedQuery {
        let template = QueryTemplate { kind: NAME_PREFIX_MATCH.into(), regexp: regexp.into(), remove_empty_tags: true };
        let service = ServiceQuery { service: service.into(), ..ServiceQuery::default() };
        PreparedQuery { name: name.into(), template, service, ..PreparedQuery::default() }
    }

    #[test]
    fn every_string_of_the_service_query_is_rendered() {
        let mut definition = query("geo-", "${name.suffix}", r"^geo-(.*)-([^-]+)$");
        let list = |strings: &[&str]| Some(strings.iter().map(|text| (*text).to_owned()).collect());
        definition.service.tags = list(&["${match(2)}", "${match(9)}", "x"]);
        definition.service.failover.datacenters = list(&["dc-${match(1)}"]);
        definition.service.node_meta = Some(BTreeMap::from([("${name.full}".to_owned(), "${name.prefix}".to_owned())]));
        let rendered =
            Template::compile(&definition).expect("valid").render(&definition, "geo-db-eu", "").expect("renders");
        assert_eq!(rendered.service.service, "db-eu");
        assert_eq!(rendered.service.tags, list(&["eu", "x"]));
        assert_eq!(rendered.service.failover.datacenters, list(&["dc-db"]));
        assert_eq!(rendered.service.node_meta.expect("kept")["${name.full}"], "geo-");
        assert_eq!(rendered.name, "geo-");
    }

    #[test]
    fn expressions_and_names_are_limited() {
        let compile = |service: &str| Template::compile(&query("t", service, ""));
        let sum = |operators: usize| format!("${{1{}}}", "+1".repeat(operators));
        assert!(compile(&sum(64)).is_ok());
        assert!(compile(&sum(8000)).is_err(), "a tree of this depth overflows the stack");
        assert!(compile(&"${name.full}".repeat(2000)).is_err_and(|error| matches!(error, TemplateError::TooLarge(_))));
        let definition = query("t", "${name.full}", "");
        let template = Template::compile(&definition).expect("valid");
        assert!(template.render(&definition, &"t".repeat(MAX_NAME_BYTES), "").is_ok());
        assert!(template.render(&definition, &"t".repeat(MAX_NAME_BYTES + 1), "").is_err());
    }

    #[test]
    fn prefix_is_stripped_case_sensitively() {
        let definition = query("T-", "${name.suffix}", "");
        let template = Template::compile(&definition).expect("valid");
        let service = |name| template.render(&definition, name, "").expect("renders").service.service;
        assert_eq!((service("T-foo").as_str(), service("t-Foo").as_str()), ("foo", "t-Foo"));
    }

    #[test]
    fn template_that_fails_on_its_own_name_is_rejected() {
        let compile_error =
            |query: &PreparedQuery| Template::compile(query).map(drop).expect_err("rejected").to_string();
        let mut other = query("t", "a", "");
        other.template.kind = "foo".into();
        assert_eq!(compile_error(&other), "Bad Template.Type 'foo'");
        assert_eq!(compile_error(&query("t", "a", "(")), "Bad Regexp: error parsing regexp: missing closing ): `(`");
        assert_eq!(
            compile_error(&query("t", "${", "")),
            "Bad format '${' in Service.Service: parse error: syntax error"
        );
        assert_eq!(
            compile_error(&query("t", "${foo}", "")),
            "Bad evaluation for '${foo}' in Service.Service: 1:3: unknown variable accessed: foo"
        );
        let mut tagged = query("t", "a", "");
        tagged.service.tags = Some(vec!["x".into(), "${foo(1)}".into()]);
        assert_eq!(
            compile_error(&tagged),
            "Bad evaluation for '${foo(1)}' in Service.Tags[1]: 1:3: unknown function called: foo"
        );
    }
}
