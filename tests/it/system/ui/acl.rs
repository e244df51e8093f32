//! Tests the views of tokens, policies and roles.

use serde_json::{Value, json};

use super::chromium::Page;
use super::{HOSTILE, SHOWN, page_of, started};
use crate::acl::{MANAGEMENT, ask, manage};
use crate::acl_explain::{ACCESSOR, SECRET, server};
use crate::support::eventually;
use crate::support::machine::{Machine, TIMEOUT};
use crate::support::netns::isolate;

/// Makes blocking queries hang, so that the page does not notice a concurrent change before it saves.
const NO_UPDATES: &str = "{
    const ask = window.fetch;
    window.fetch = (url, options) => (url.includes('index=') ? new Promise(() => {}) : ask(url, options));
} 0";

impl Page {
    /// Clicks the link or button with this text, in the dialog if one is open.
    #[track_caller]
    fn click(&mut self, text: &str) {
        let all = "[...(document.querySelector('dialog[open]') ?? document).querySelectorAll('a, button')]";
        self.until(&format!("({all}.find(at => at.textContent === {}).click(), true)", json!(text)));
    }

    /// Replaces the value of the field that matches the selector.
    #[track_caller]
    fn fill(&mut self, selector: &str, value: &str) {
        let field =
            format!("Object.assign(document.querySelector('{selector}'), {{ value: {} }})", json!(value));
        self.until(&format!("{field}.dispatchEvent(new Event('input', {{ bubbles: true }}))"));
    }

    #[track_caller]
    fn explain(&mut self, access: &str, resource: &str, name: &str) {
        for (field, value) in [("resource", resource), ("access", access), ("name", name)] {
            self.fill(&format!("[name={field}]"), value);
        }
        self.click("Explain");
    }

    /// Asserts that neither the page nor any of its URLs contains the secret.
    #[track_caller]
    fn assert_hides(&mut self, secret: &str) {
        let all =
            "[document.documentElement.outerHTML, location, performance.getEntries().map(at => at.name)]";
        assert_eq!(self.value(&format!("{all}.join().includes('{secret}')")), Ok(json!(false)));
    }
}

fn page_with_token(machine: &Machine, secret: &str) -> Page {
    let mut page = page_of(machine, "tokens");
    page.shows(&["This view needs a token with acl:read"]);
    page.enter_token("main .primary", secret);
    page.until("document.querySelector('#agent button')");
    page
}

fn call(machine: &Machine, method: &str, path: &str, body: &Value) -> Value {
    serde_json::from_str(&manage(machine, method, &format!("/v1/acl/{path}"), body)).unwrap()
}

#[test]
fn operator_creates_clones_and_deletes_a_policy_a_role_and_a_token() {
    let _network = isolate();
    let machine = server(&["-dev"]);
    let mut page = page_with_token(&machine, MANAGEMENT);
    page.click("Policies");
    page.click("New policy");
    page.fill("#name", "shop");
    page.fill("#rules", "# The shop\nkey \"shop\" { policy = \"wirte\" }\n");
    page.click("Create policy");
    page.shows(&["Not saved", "line 2", "2 key \"shop\" { policy = \"wirte\" }"]);
    page.fill("#rules", "key \"shop\" { policy = \"write\" }");
    page.click("Create policy");
    page.shows(&["Nothing links to it"]);

    page.view("new-role", None, "Permissions");
    page.fill("#name", "sellers");
    page.fill("#grant", "shop");
    page.click("Add");
    page.click("Create role");
    page.shows(&["Nothing links to it", "policy shop"]);

    page.view("new-token", None, "Permissions");
    page.fill("#description", "till");
    page.fill("#lifetime", "1h");
    page.fill("#grant-kind", "Role");
    page.fill("#grant", "sellers");
    page.click("Create token");
    page.click("Show secret");
    page.until("document.querySelector('.secret')");
    let secret = page.value("document.querySelector('.secret').textContent").unwrap();
    let secret = secret.as_str().unwrap();
    let write = || ask(&machine, secret, "PUT", "/v1/kv/shop", &json!(1)).unwrap().0;
    assert_eq!(write(), 200);
    page.click("Hide secret");
    page.assert_hides(secret);

    for (kind, copy, next) in [
        ("token", "Copy of till", "sellers"),
        ("role", "sellers-copy", "shop"),
        ("policy", "shop-copy", "Policies"),
    ] {
        page.click("Clone");
        page.click(&format!("Create {kind}"));
        page.until(&format!("document.querySelector('h1').textContent === '{copy}'"));
        page.click(next);
        page.until(&format!("document.querySelector('h1').textContent === '{next}'"));
    }
    page.click("shop");
    page.shows(&["Used by 2 roles"]);
    page.click("sellers");
    page.shows(&["Used by 2 tokens"]);
    page.click("Delete…");
    page.until("document.querySelector('dialog').textContent.includes('no longer apply to 2 tokens')");
    page.click("Cancel");
    assert_eq!(write(), 200);

    for (list, name) in [("tokens", "till"), ("roles", "sellers"), ("policies", "shop")] {
        page.view(list, None, name);
        for text in [name, "Delete…", "Delete"] {
            page.click(text);
        }
        page.until(&format!("location.hash === '#/{list}'"));
        assert!(!call(&machine, "GET", list, &Value::Null).to_string().contains(&format!("\"{name}\"")));
        page.view("overview", None, "ACLs deny by default");
    }
    assert_eq!(write(), 403);
    assert_eq!(page.troubles, [""; 0]);
}

#[test]
fn edit_keeps_hidden_fields_and_a_concurrent_change() {
    let _network = isolate();
    let machine = server(&["-dev"]);
    let path = format!("token/{ACCESSOR}");
    let stored = || call(&machine, "GET", &path, &Value::Null);
    let mut page = page_with_token(&machine, MANAGEMENT);
    page.value(NO_UPDATES).unwrap();
    page.view("edit-token", Some(ACCESSOR), "Permissions");
    page.fill("#description", "mine");
    let mut theirs = stored();
    theirs["Policies"] = json!([{"Name": "guard"}]);
    let mut theirs = call(&machine, "PUT", &path, &theirs);
    page.click("Save");
    page.shows(&["was changed while you were editing", "policy guard"]);
    page.assert_accessible("a conflict");
    assert_eq!(stored(), theirs);

    page.click("Keep the fields that I changed");
    page.click("Save");
    page.until("document.querySelector('h1').textContent === 'mine'");
    let saved = stored();
    for field in ["Description", "Hash", "ModifyIndex"] {
        theirs[field] = saved[field].clone();
    }
    assert_eq!(saved, theirs);
}

#[test]
fn acl_views_show_markup_as_text_and_hide_secrets() {
    let _network = isolate();
    let machine = server(&["-dev"]);
    let rules = format!("key {} {{ policy = \"read\" }}", json!(SHOWN));
    let policy =
        json!({"Name": "odd", "Description": HOSTILE, "Rules": rules, "Datacenters": ["dc1", HOSTILE]});
    let templated = json!([{"TemplateName": "builtin/service", "TemplateVariables": {"Name": HOSTILE}}]);
    let role = json!({"Name": "odd", "Description": HOSTILE, "Policies": [{"Name": "odd"}], "TemplatedPolicies": templated});
    let token = json!({"Description": HOSTILE, "Roles": [{"Name": "odd"}], "TemplatedPolicies": templated});
    let mut page = page_with_token(&machine, MANAGEMENT);
    for (kind, list, body) in
        [("policy", "policies", policy), ("role", "roles", role), ("token", "tokens", token)]
    {
        let row = call(&machine, "PUT", kind, &body);
        let id = row["ID"].as_str().or(row["AccessorID"].as_str());
        let edit = format!("edit-{kind}");
        for (view, item, text) in [(list, None, SHOWN), (edit.as_str(), id, "Save"), (kind, id, SHOWN)] {
            page.view(view, item, text);
            page.assert_accessible(view);
            page.assert_hides(row["SecretID"].as_str().unwrap_or(MANAGEMENT));
        }
    }
    page.explain("write", "key", SHOWN);
    page.shows(&["Denied. A rule limits the token to read access.", &rules, "From policy odd of role odd"]);
    page.assert_accessible("an explanation");
    assert_eq!(page.value("window.hacked ?? document.querySelectorAll('main img').length"), Ok(json!(0)));

    page.view("tokens", None, "deploy");
    page.fill("[type=search]", SECRET);
    page.shows(&["No token matches"]);
    assert_eq!(page.value("location.hash"), Ok(json!("#/tokens")));
    assert_eq!(page.troubles, [""; 0]);
}

#[test]
fn acl_views_follow_the_rights_of_the_token() {
    let _network = isolate();
    let machine = server(&["-dev"]);
    let mut page = page_with_token(&machine, SECRET);
    page.click("Check your permissions");
    page.explain("write", "key", "app/a");
    page.shows(&["role team", "Allowed. Only a token with acl:read"]);

    let reader = call(&machine, "PUT", "token", &json!({"Policies": [{"Name": "builtin/global-read-only"}]}));
    page.enter_token("#agent button", reader["SecretID"].as_str().unwrap());
    page.view("tokens", None, "Changes need acl:write");
    page.view("new-policy", None, "needs a token with acl:write");
    page.view("token", Some(ACCESSOR), "deploy");
    page.explain("write", "key", "app/private/db");
    page.shows(&["Denied.", "From policy guard of role team", "From policy app. The longer prefix"]);
    let actions = "[...document.querySelectorAll('main button, main .button')].map(at => at.textContent)";
    assert_eq!(page.value(actions), Ok(json!(["Explain"])));

    // The API has the same response for a missing token and for an invalid token of the user.
    call(&machine, "DELETE", &format!("token/{ACCESSOR}"), &Value::Null);
    page.shows(&["There is no such token"]);
    assert_eq!(page.value("document.querySelector('#trouble').textContent"), Ok(json!("")));

    // A draft survives the end of the user's token.
    let admin = call(&machine, "PUT", "token", &json!({"Policies": [{"Name": "global-management"}]}));
    page.enter_token("#agent button", admin["SecretID"].as_str().unwrap());
    page.view("new-role", None, "Permissions");
    page.fill("#name", "unsaved");
    call(&machine, "DELETE", &format!("token/{}", admin["AccessorID"].as_str().unwrap()), &Value::Null);
    page.until("document.querySelector('#trouble').textContent.includes('may have expired')");
    page.enter_token("#trouble button", MANAGEMENT);
    page.until("document.querySelector('#name').value === 'unsaved'");
    assert_eq!(page.troubles, [""; 0]);
}

#[test]
fn cluster_without_acls_shows_how_to_secure_it() {
    let _network = isolate();
    let machine = started(&["-dev"]);
    let mut page = page_of(&machine, "overview");
    page.shows(&["Security mode off"]);
    page.click("no ACLs");
    page.shows(&["ACLs are off", "corediscover fleet secure"]);
}

#[test]
fn secured_cluster_shows_services_without_a_token_and_lists_machine_tokens_separately() {
    const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
    let _network = isolate();
    let machine = Machine::agent("m1", &["-server", "-bootstrap", "-secure", "-encrypt", KEY]).started();
    eventually(TIMEOUT, "the machine has its tokens", || {
        machine.get("/v1/operator/security").filter(|status| status["TokensReady"] == true)
    });
    let mut page = page_of(&machine, "overview");
    page.shows(&["Security mode on", "Machines 1 of 1 healthy"]);
    for (view, text) in
        [("services", "consul"), ("machines", "m1"), ("changes", "needs a token"), ("overview", "Leader")]
    {
        page.view(view, None, text);
        assert_eq!(page.value("!document.querySelector('#trouble *, .error')"), Ok(json!(true)), "{view}");
    }
    page.assert_accessible("a secured cluster");
    page.click("Enter a token…");
    page.until("document.querySelector('dialog').textContent.includes('sudo corediscover ui-token')");
    page.fill("dialog input", std::fs::read_to_string(machine.data().join("tokens/root")).unwrap().trim());
    page.click("Use this token");
    page.view("tokens", None, "Anonymous Token");
    page.shows(&["Regular 1 Machine 5 Login 0"]);
    page.click("Anonymous Token");
    page.explain("read", "service", "web");
    page.shows(&["Allowed.", "From security mode on"]);
    page.view("policies", None, "Machine 1");
    assert_eq!(page.troubles, [""; 0]);
}
