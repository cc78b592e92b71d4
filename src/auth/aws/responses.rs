//! Parsers for the XML responses of STS and IAM.

use super::ResponseError;
use roxmltree::{Document, Node};
use std::collections::BTreeMap;

/// The response to `sts:GetCallerIdentity`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CallerIdentity {
    pub(super) arn: String,
    pub(super) user_id: String,
    pub(super) account: String,
}

/// The response to `iam:GetRole` or `iam:GetUser`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entity {
    pub(super) arn: String,
    pub(super) id: String,
    pub(super) name: String,
    pub(super) path: String,
    pub(super) tags: BTreeMap<String, String>,
}

fn child<'a, 'i>(node: Node<'a, 'i>, name: &str) -> Option<Node<'a, 'i>> {
    node.children().find(|child| child.tag_name().name() == name)
}

fn text(node: Node<'_, '_>, name: &str) -> Option<String> {
    Some(child(node, name)?.text().unwrap_or_default().trim().to_owned())
}

/// Parses an XML document.
fn document(bytes: &[u8]) -> Result<Document<'_>, ResponseError> {
    let text = std::str::from_utf8(bytes).map_err(|_| ResponseError::Encoding)?;
    Ok(Document::parse(text)?)
}

impl CallerIdentity {
    /// Parses the response.
    ///
    /// # Errors
    /// Returns an error unless it is a complete `GetCallerIdentityResponse`.
    pub(super) fn parse(bytes: &[u8]) -> Result<CallerIdentity, ResponseError> {
        let document = document(bytes)?;
        let root = document.root_element();
        let result = Some(root)
            .filter(|root| root.tag_name().name() == "GetCallerIdentityResponse")
            .and_then(|root| child(root, "GetCallerIdentityResult"));
        let identity = result.and_then(|result| {
            Some(CallerIdentity {
                arn: text(result, "Arn")?,
                user_id: text(result, "UserId")?,
                account: text(result, "Account")?,
            })
        });
        identity.ok_or(ResponseError::NotCallerIdentity)
    }

    /// Returns the unique ID of the role or user, without any session name suffix.
    pub(super) fn entity_id(&self) -> &str {
        self.user_id.split(':').next().unwrap_or_default()
    }
}

impl Entity {
    /// Parses the response.
    ///
    /// # Errors
    /// Returns an error unless it is a complete `GetRoleResponse` or `GetUserResponse`.
    pub(super) fn parse(bytes: &[u8]) -> Result<Entity, ResponseError> {
        let document = document(bytes)?;
        let root = document.root_element();
        let parsed = ["Role", "User"].into_iter().find_map(|kind| {
            let root_matches = root.tag_name().name() == format!("Get{kind}Response");
            let entity = child(child(Some(root).filter(|_| root_matches)?, &format!("Get{kind}Result"))?, kind)?;
            let tags = child(entity, "Tags").into_iter().flat_map(|tags| tags.children());
            let tags = tags.filter_map(|tag| Some((text(tag, "Key")?, text(tag, "Value")?)));
            Some(Entity {
                arn: text(entity, "Arn")?,
                id: text(entity, &format!("{kind}Id"))?,
                name: text(entity, &format!("{kind}Name"))?,
                path: text(entity, "Path")?,
                tags: tags.collect(),
            })
        });
        parsed.ok_or(ResponseError::NotEntity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_responses_and_rejects_others() {
        let xml = br#"<GetCallerIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><GetCallerIdentityResult>
            <Arn>arn:aws:sts::1:assumed-role/r/s</Arn><UserId>AROA:s</UserId><Account>1</Account></GetCallerIdentityResult>
            <ResponseMetadata><RequestId>x</RequestId></ResponseMetadata></GetCallerIdentityResponse>"#;
        let caller = CallerIdentity::parse(xml).expect("an identity");
        assert_eq!((caller.arn.as_str(), caller.entity_id()), ("arn:aws:sts::1:assumed-role/r/s", "AROA"));
        let xml = b"<GetRoleResponse><GetRoleResult><Role><Path>/p/</Path><Arn>arn:aws:iam::1:role/p/r</Arn>
            <RoleId>AROA</RoleId><RoleName>r</RoleName><Tags><member><Key>team</Key><Value>a</Value></member></Tags>
            </Role></GetRoleResult></GetRoleResponse>";
        let entity = Entity::parse(xml).expect("a role");
        assert_eq!((entity.name.as_str(), entity.path.as_str(), entity.tags["team"].as_str()), ("r", "/p/", "a"));
        for bad in
            [&b""[..], b"<a/>", b"\xff", b"<GetCallerIdentityResponse/>", b"<!DOCTYPE a [<!ENTITY b 'c'>]><a>&b;</a>"]
        {
            assert!(CallerIdentity::parse(bad).is_err() && Entity::parse(bad).is_err());
        }
    }
}
