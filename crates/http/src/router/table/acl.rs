//! The routes for tokens, policies, roles, auth methods and logins.

use super::routes;
use crate::handlers::acl;

routes! {
    /// Creates the first management token.
    PUT "/v1/acl/bootstrap" => acl::bootstrap.await,
        permission: Anyone, acls: Bootstrap, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Primary), body: General, headers: Plain, log: Pattern;

    /// Lists the tokens.
    GET "/v1/acl/tokens" => acl::tokens.await,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Returns the request's own token.
    GET "/v1/acl/token/self" => acl::own_token.await,
        permission: PerItem, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Creates a token with the permissions of another token.
    PUT "/v1/acl/token/*/clone" => acl::clone_token.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Token), body: General, headers: Plain, log: Pattern;

    /// Creates a token.
    PUT "/v1/acl/token" => acl::create_token.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(NewToken), body: General, headers: Plain, log: Pattern;

    /// Returns a token.
    GET "/v1/acl/token/*" => acl::token.await,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Updates a token.
    PUT "/v1/acl/token/*" => acl::update_token.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Token), body: General, headers: Plain, log: Pattern;

    /// Deletes a token.
    DELETE "/v1/acl/token/*" => acl::delete_token.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Token), body: General, headers: Plain, log: Pattern;

    /// Explains why the request's token has or lacks a permission.
    GET "/v1/acl/explain/self" => acl::explain_own.await,
        permission: PerItem, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Pattern;

    /// Explains why a token has or lacks a permission.
    GET "/v1/acl/explain/*" => acl::explain_token.await,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Pattern;

    /// Lists the policies.
    GET "/v1/acl/policies" => acl::policies.await,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Creates a policy.
    PUT "/v1/acl/policy" => acl::create_policy.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Primary), body: General, headers: Plain, log: Pattern;

    /// Returns a policy by its name.
    GET "/v1/acl/policy/name/*" => acl::policy_by_name.await,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Returns a policy.
    GET "/v1/acl/policy/*" => acl::policy.await,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Updates a policy.
    PUT "/v1/acl/policy/*" => acl::update_policy.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Policy), body: General, headers: Plain, log: Pattern;

    /// Deletes a policy.
    DELETE "/v1/acl/policy/*" => acl::delete_policy.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Policy), body: General, headers: Plain, log: Pattern;

    /// Lists the roles.
    GET "/v1/acl/roles" => acl::roles.await,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Creates a role.
    PUT "/v1/acl/role" => acl::create_role.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Primary), body: General, headers: Plain, log: Pattern;

    /// Returns a role by its name.
    GET "/v1/acl/role/name/*" => acl::role_by_name.await,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Returns a role.
    GET "/v1/acl/role/*" => acl::role.await,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Updates a role.
    PUT "/v1/acl/role/*" => acl::update_role.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Role), body: General, headers: Plain, log: Pattern;

    /// Deletes a role.
    DELETE "/v1/acl/role/*" => acl::delete_role.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Role), body: General, headers: Plain, log: Pattern;

    /// Converts legacy rules to the current syntax.
    POST "/v1/acl/rules/translate" => acl::translate_rules,
        permission: AclRead, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Local), body: General, headers: Plain, log: Pattern;

    /// Fails, because no token has legacy rules to convert.
    GET "/v1/acl/rules/translate/*" => acl::translate_token.await,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Lists the policy templates.
    GET "/v1/acl/templated-policies" => acl::templates,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Pattern;

    /// Returns a policy template.
    GET "/v1/acl/templated-policy/name/*" => acl::template,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Pattern;

    /// Returns the policy that a template would produce.
    POST "/v1/acl/templated-policy/preview/*" => acl::preview_template,
        permission: AclRead, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Local), body: General, headers: Plain, log: Pattern;

    /// Lists the auth methods.
    GET "/v1/acl/auth-methods" => acl::auth_methods.await,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Creates an auth method.
    PUT "/v1/acl/auth-method" => acl::set_auth_method.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Local), body: General, headers: Plain, log: Pattern;

    /// Returns an auth method.
    GET "/v1/acl/auth-method/*" => acl::auth_method.await,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Updates an auth method.
    PUT "/v1/acl/auth-method/*" => acl::set_auth_method.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Local), body: General, headers: Plain, log: Pattern;

    /// Deletes an auth method.
    DELETE "/v1/acl/auth-method/*" => acl::delete_auth_method.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Local), body: General, headers: Plain, log: Pattern;

    /// Lists the binding rules.
    GET "/v1/acl/binding-rules" => acl::binding_rules.await,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Creates a binding rule.
    PUT "/v1/acl/binding-rule" => acl::create_binding_rule.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Local), body: General, headers: Plain, log: Pattern;

    /// Returns a binding rule.
    GET "/v1/acl/binding-rule/*" => acl::binding_rule.await,
        permission: AclRead, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Indexed, log: Pattern;

    /// Updates a binding rule.
    PUT "/v1/acl/binding-rule/*" => acl::update_binding_rule.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Local), body: General, headers: Plain, log: Pattern;

    /// Deletes a binding rule.
    DELETE "/v1/acl/binding-rule/*" => acl::delete_binding_rule.await,
        permission: AclWrite, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Local), body: General, headers: Plain, log: Pattern;

    /// Reports the status of ACL replication.
    GET "/v1/acl/replication" => acl::replication.await,
        permission: Anyone, acls: Required, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Pattern;

    /// Exchanges a JWT for a token.
    POST "/v1/acl/login" => acl::login.await,
        permission: Anyone, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(Local), body: General, headers: Plain, log: Pattern;

    /// Deletes the request's token, which a login created.
    POST "/v1/acl/logout" => acl::logout.await,
        permission: PerItem, acls: Required, recheck: InLog, audit: NoRows,
        new_member: Waits, forward: ToOwner(OwnToken), body: General, headers: Plain, log: Pattern;

    /// Checks a list of permissions for the request's token.
    POST "/v1/internal/acl/authorize" => acl::authorize,
        permission: PerItem, acls: Required, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;
}
