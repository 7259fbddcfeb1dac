//! Makes a user of the claims of a verified token.

use anyhow::{Context, Result, anyhow, ensure};
use stead_api::User;
use stead_json::{Value, json};

use crate::config::oidc::{Authenticator, ClaimRule, Expression, Mapping};

fn evaluate(Expression(program): &Expression, name: &'static str, input: &Value) -> Result<Value> {
    let (outcome, _) = program.evaluate(&[(name, stead_cel::Value::of(input, None))], stead_cel::CALL_COST_MAX);
    outcome
        .map_err(|error| anyhow!("expression '{}': {error}", program.source()))?
        .to_json()
        .context("an expression gives no JSON value")
}

/// A string, a list of strings or null, without the empty ones.
fn texts(value: &Value) -> Result<Vec<String>> {
    let all = value
        .as_array()
        .map_or(std::slice::from_ref(value), |items| items)
        .iter()
        .filter(|one| !one.is_null() && **one != "");
    all.map(|one| one.as_str().map(str::to_owned).context("a claim is neither a string nor a list of strings"))
        .collect()
}

impl Mapping {
    fn value(&self, claims: &Value) -> Result<Value> {
        let plain = || self.claim.as_deref().map(|claim| claims[claim].clone()).unwrap_or_default();
        self.expression.as_ref().map_or_else(|| Ok(plain()), |expression| evaluate(expression, "claims", claims))
    }

    fn prefixed(&self, text: &str) -> String {
        format!("{}{text}", self.prefix.as_deref().unwrap_or_default())
    }
}

impl ClaimRule {
    fn check(&self, name: &'static str, input: &Value) -> Result<()> {
        if let Some(claim) = &self.claim {
            ensure!(input[claim.as_str()] == *self.required_value, "required claim {claim} value does not match");
        }
        if let Some(rule) = &self.expression {
            ensure!(
                evaluate(rule, name, input)? == true,
                "validation expression '{}' failed: {}",
                rule.0.source(),
                self.message
            );
        }
        Ok(())
    }
}

impl Authenticator {
    pub fn user(&self, claims: &Value) -> Result<User> {
        let mappings = &self.claim_mappings;
        self.claim_validation_rules.iter().try_for_each(|rule| rule.check("claims", claims))?;
        ensure!(
            mappings.username.claim.as_deref() != Some("email")
                || claims.get("email_verified").is_none_or(|is| *is == true),
            "email not verified"
        );
        let is_elsewhere = |claim: &str| claims[claim].is_null() && !claims["_claim_names"][claim].is_null();
        ensure!(
            !mappings.groups.claim.as_deref().is_some_and(is_elsewhere),
            "the groups are a distributed claim, which is not supported"
        );
        let (name, uid) = (mappings.username.value(claims)?, mappings.uid.value(claims)?);
        let has_uid = mappings.uid.claim.is_some() || mappings.uid.expression.is_some();
        let mut user = User {
            name: mappings
                .username
                .prefixed(name.as_str().filter(|name| !name.is_empty()).context("the token has no username")?),
            uid: if has_uid { uid.as_str().context("the token has no uid")?.into() } else { String::new() },
            groups: texts(&mappings.groups.value(claims)?)?
                .iter()
                .map(|group| mappings.groups.prefixed(group))
                .collect(),
            ..User::default()
        };
        for one in &mappings.extra {
            user.extra.insert(one.key.clone(), texts(&evaluate(&one.value_expression, "claims", claims)?)?);
        }
        user.extra.retain(|_, values| !values.is_empty());
        user.extra.extend(
            claims["jti"]
                .as_str()
                .map(|id| ("authentication.kubernetes.io/credential-id".into(), vec![format!("JTI={id}")])),
        );
        let shown = json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
        self.user_validation_rules.iter().try_for_each(|rule| rule.check("user", &shown))?;
        user.groups.push("system:authenticated".into());
        Ok(user)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::oidc::Configuration;

    const FILE: &str = "apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
jwt:
- issuer: {url: 'https://login.test', audiences: [shop]}
  claimValidationRules: [{claim: site, requiredValue: north}, {expression: 'claims.?level.orValue(1) < 3', message: too high}]
  claimMappings:
    username: {expression: claims.sub + '.staff'}
    groups: {expression: claims.roles.split(' ')}
    extra: [{key: shop.test/site, valueExpression: claims.site}]
  userValidationRules: [{expression: \"user.groups.all(g, !g.startsWith('system:'))\", message: reserved}]";

    #[test]
    fn expressions_map_and_refuse_claims() {
        let authenticator = &Configuration::parse(FILE).unwrap().jwt[0];
        let good = json!({"sub": "u7", "roles": "dev ops", "site": "north"});
        let user = authenticator.user(&good).unwrap();
        assert_eq!(
            (&*user.name, &*user.groups.join(" "), &*user.extra["shop.test/site"][0]),
            ("u7.staff", "dev ops system:authenticated", "north")
        );
        for (claim, value, why) in [
            ("site", json!("south"), "required claim"),
            ("level", json!(3), "too high"),
            ("roles", json!("system:masters"), "reserved"),
            ("sub", json!(1), "overload"),
        ] {
            let mut claims = good.clone();
            claims[claim] = value;
            let refusal = authenticator.user(&claims).unwrap_err().to_string();
            assert!(refusal.contains(why), "{refusal}");
        }
    }

    #[test]
    fn mistakes_in_the_file_are_named() {
        for (right, wrong, why) in [
            ("https:", "http:", "must be https"),
            ("[shop]", "[a, b]", "MatchAny"),
            ("claims.sub", "claims.email", "email_verified"),
            ("extra:", "extras:", "unknown field"),
            ("claims.sub +", "claims.sub + +", "compilation failed"),
            ("shop.test/", "k8s.io/", "outside of"),
        ] {
            let refusal = Configuration::parse(&FILE.replace(right, wrong)).err().unwrap().to_string();
            assert!(refusal.contains(why), "{refusal}");
        }
    }
}
