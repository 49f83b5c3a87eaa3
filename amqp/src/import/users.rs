//! The tokens that come nearest to RabbitMQ's users.

use super::export::{Permission, User, is_filled};
use super::{Importer, named, prefix};

/// What to create for a user.
#[derive(Debug)]
pub struct Token {
    pub user: String,
    pub rights: Vec<&'static str>,
    pub prefix: String,
}

fn has_tag(user: &User, tag: &str) -> bool {
    user.tags.as_array().is_some_and(|all| all.iter().any(|of| of == tag))
        || user.tags.as_str().is_some_and(|all| all.split(',').any(|of| of.trim() == tag))
}

fn allows_all(pattern: &str) -> bool {
    matches!(pattern, ".*" | "^.*" | ".*$" | "^.*$" | ".+")
}

impl Importer<'_> {
    /// Administrators come first, because a broker's first token must be one.
    pub(super) fn users(&mut self) {
        let export = self.export;
        for user in &export.users {
            let what = format!("user {:?}", user.name);
            let tags = [("administrator", "admin"), ("monitoring", "watch")];
            if let Some((_, right)) = tags.into_iter().find(|(tag, _)| has_tag(user, tag)) {
                self.report.tokens.push(Token {
                    user: user.name.clone(),
                    rights: vec![right],
                    prefix: String::new(),
                });
            } else if export.permissions.iter().all(|of| of.entry.user != user.name) {
                self.report.skip(&what, "it has no permissions");
            }
            if is_filled(&user.limits) {
                self.report.lose(
                    &format!("limits of {what}"),
                    "a token has no limits of its own on connections and channels",
                );
            }
        }
        self.report.tokens.sort_by_key(|of| of.rights != ["admin"]);
        for of in &export.permissions {
            self.permission(self.vhost(of), &of.entry);
        }
        for of in &export.topic_permissions {
            if !allows_all(&of.entry.read) || !allows_all(&of.entry.write) {
                let what = named("topic permissions of user", &of.entry.user, self.vhost(of));
                self.report.lose(&what, "a token allows any routing key");
            }
        }
    }

    fn permission(
        &mut self,
        vhost: &str,
        Permission { user, configure, write, read }: &Permission,
    ) {
        let export = self.export;
        let is = |tag: &str| export.users.iter().any(|of| of.name == *user && has_tag(of, tag));
        let what = named("permissions of user", user, vhost);
        let prefix = match prefix(vhost) {
            Ok(_) if is("administrator") => return,
            Ok(prefix) => prefix,
            Err(why) => return self.report.lose(&what, why),
        };
        let watch =
            if ["management", "policymaker", "monitoring"].into_iter().any(is) { ".*" } else { "" };
        let mut rights = vec![
            ("watch", watch),
            ("publish", &**write),
            ("consume", &**read),
            ("declare", &**configure),
        ];
        rights.retain(|(_, pattern)| !matches!(*pattern, "" | "^$"));
        if rights.is_empty() {
            return self.report.skip(&what, "they allow nothing");
        }
        // No token may allow more than its user was allowed.
        if let Some((_, pattern)) = rights.iter().find(|(_, pattern)| !allows_all(pattern)) {
            let why =
                format!("a token has no patterns such as {pattern:?}; create one with a --prefix");
            return self.report.lose(&what, why);
        }
        let allows_as_much = |other: &str| {
            let mut own = export.permissions.iter().filter(|held| held.entry.user == *user);
            own.find(|held| self.vhost(held) == other).is_some_and(|held| {
                let Permission { configure: c, write: w, read: r, .. } = &held.entry;
                [(configure, c), (write, w), (read, r)]
                    .iter()
                    .all(|(here, there)| !allows_all(here) || allows_all(there))
            })
        };
        let is_inside =
            |other: &&str| super::prefix(other).is_ok_and(|inner| inner.starts_with(&prefix));
        let others = export.vhosts.iter().filter_map(|other| other["name"].as_str());
        if let Some(other) = others.filter(is_inside).find(|other| !allows_as_much(other)) {
            let why = format!(
                "a token for it would also cover vhost {other:?}; give this user's queues a vhost with a name of its own"
            );
            return self.report.lose(&what, why);
        }
        let rights = rights.into_iter().map(|(right, _)| right).collect();
        self.report.tokens.push(Token { user: user.clone(), rights, prefix });
    }
}
