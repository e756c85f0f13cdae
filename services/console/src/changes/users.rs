// SPDX-License-Identifier: Apache-2.0
//! The forms for users and ACLs.
use maud::html;
use odradek_admin::Error;
use odradek_admin::acl::{Acl, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD};
use odradek_admin::user::NewPassword;

use super::change::{Change, Deletion};
use super::form::{Context, Form, Kind, Load, Right};
use super::input::Input;
use super::object::Object;
use crate::html::{Column, Field, Table, Tone, facts, notice, section};

/// What usual clients need, beside the form for an ACL.
const USUAL_ACLS: [(&str, &str); 5] = [
    ("Produce", "Write on the topic"),
    ("Consume", "Read on the topic, and Read on the group"),
    ("Use transactions", "Write on the transactional id too"),
    ("See lag", "Describe on the topic and on the group"),
    ("Manage users and ACLs", "Alter on the cluster"),
];

pub(super) static CREATE: Form = Form {
    label: "Create user",
    path: "/create-user",
    keys: &[],
    kind: Kind::Plain,
    object: |input| Object::user(input.get("name").trim()),
    right: Right::OnCluster(Operation::Alter),
    load: Load::Brokers(|_, _| {
        let text = html! { p { "The user logs in with SCRAM-SHA-256 or SCRAM-SHA-512. ACLs say what it may do." } };
        Box::pin(async { Ok(Context::introduction(text)) })
    }),
    fields: |input| vec![Field::text("name", "Name", input.get("name")).required(), password_field()],
    parse: |input| Ok(Change::CreateUser(new_password(input.required("name")?, input))),
};

pub(super) static SET_PASSWORD: Form = Form {
    label: "Set password",
    path: "/user/password",
    keys: &["name"],
    kind: Kind::Plain,
    object: |input| Object::user(input.get("name")),
    right: Right::OnCluster(Operation::Alter),
    load: Load::Brokers(|_, input| {
        let text = html! {
            p {
                "The old password of " strong { bdi { (input.get("name")) } } " ends at once. Its clients need the new "
                "one for their next connection."
            }
        };
        Box::pin(async { Ok(Context::introduction(text)) })
    }),
    fields: |_| vec![password_field()],
    parse: |input| Ok(Change::SetPassword(new_password(input.get("name").to_owned(), input))),
};

pub(super) static DELETE: Form = Form {
    label: "Delete user",
    path: "/user/delete",
    keys: &["name"],
    kind: Kind::NamedDeletion,
    object: |input| Object::user(input.get("name")),
    right: Right::OnCluster(Operation::Alter),
    load: Load::Brokers(|_, input| {
        let text = html! {
            "This deletes the password of " strong { bdi { (input.get("name")) } } ", so its clients cannot log in any "
            "more. Its ACLs and quotas stay, and apply to a later user of the same name."
        };
        Box::pin(async { Ok(Context::introduction(notice(Tone::Warning, text))) })
    }),
    fields: |input| vec![Field::text("confirm", "Name of the user", input.get("confirm")).hint("Type it to confirm.")],
    parse: |input| Ok(Change::DeleteUser(Deletion { name: input.get("name").to_owned() })),
};

pub(super) static CREATE_ACL: Form = Form {
    label: "Create ACL",
    path: "/create-acl",
    keys: &[],
    kind: Kind::Plain,
    object: |input| Object::Principal(input.get("principal").trim().to_owned()),
    right: Right::OnCluster(Operation::Alter),
    load: Load::Brokers(|_, input| Box::pin(std::future::ready(Ok(prepare_acl(input))))),
    fields: acl_fields,
    parse: |input| {
        let acl = parse_acl(input)?;
        let resource_name = match acl.resource_type {
            ResourceType::Cluster if acl.resource_name.trim().is_empty() => CLUSTER_NAME.to_owned(),
            _ => input.required("resourceName")?,
        };
        let host = Some(acl.host.trim()).filter(|host| !host.is_empty()).unwrap_or(WILDCARD).to_owned();
        Ok(Change::CreateAcl(Acl { principal: input.required("principal")?, resource_name, host, ..acl }))
    },
};

pub(super) static DELETE_ACL: Form = Form {
    label: "Delete ACL",
    path: "/delete-acl",
    keys: &["principal", "permission", "operation", "resourceType", "patternType", "resourceName", "host"],
    kind: Kind::Deletion,
    object: |input| Object::Principal(input.get("principal").to_owned()),
    right: Right::OnCluster(Operation::Alter),
    load: Load::Brokers(|_, input| Box::pin(std::future::ready(describe_deletion(input)))),
    fields: |_| Vec::new(),
    parse: |input| Ok(Change::DeleteAcl(parse_acl(input)?)),
};

fn password_field() -> Field<'static> {
    Field::password("password", "Password")
        .hint("The brokers store only a salted hash. The command asks for the password.")
        .autocomplete("new-password")
        .required()
}

fn new_password(name: String, input: &Input) -> NewPassword {
    NewPassword { name, password: input.get("password").to_owned() }
}

fn parse_acl(input: &Input) -> Result<Acl, Error> {
    Ok(Acl {
        principal: input.get("principal").to_owned(),
        resource_type: input.parse("resourceType")?,
        resource_name: input.get("resourceName").to_owned(),
        pattern_type: input.parse("patternType")?,
        operation: input.parse("operation")?,
        permission: input.parse("permission")?,
        host: input.get("host").to_owned(),
    })
}

fn acl_fields(input: &Input) -> Vec<Field<'_>> {
    let select = |name: &'static str, label: &'static str, choices: Vec<&'static str>| {
        Field::select(name, label, input.get(name), &choices.into_iter().map(|it| (it, it)).collect::<Vec<_>>())
    };
    vec![
        Field::text("principal", "Principal", input.get("principal"))
            .hint("User: and a name, such as User:billing. User:* is each account.")
            .required(),
        select("permission", "Permission", Permission::ALL.iter().map(|it| it.name()).collect()),
        select("operation", "Operation", Operation::ALL.iter().map(|it| it.name()).collect()),
        select("resourceType", "Resource type", ResourceType::ALL.iter().map(|it| it.name()).collect()),
        Field::text("resourceName", "Resource name", input.get("resourceName"))
            .hint("A name, a prefix, or * for all. The cluster needs none."),
        select("patternType", "Pattern type", PatternType::ALL.iter().map(|it| it.name()).collect())
            .hint("Literal is exactly this name. Prefixed is each name that begins with it."),
        Field::text("host", "Host", input.get("host")).hint("The IP address or network of the clients, or * for all."),
    ]
}

fn prepare_acl(input: &mut Input) -> Context {
    input.preset("permission", Permission::Allow);
    input.preset("operation", Operation::Read);
    input.preset("resourceType", ResourceType::Topic);
    input.preset("patternType", PatternType::Literal);
    input.preset("host", WILDCARD);
    let rows = USUAL_ACLS.map(|(task, acls)| [html! { (task) }, html! { (acls) }]);
    let help = html! {
        (Table::new("Usual ACLs", [Column::text("To"), Column::long("Allow")]).rows(rows))
        p.muted { "Read, Write, Delete and Alter include Describe. A denial takes precedence over each permission." }
    };
    Context { details: section("What clients need", help), ..Context::default() }
}

fn describe_deletion(input: &Input) -> Result<Context, Error> {
    let acl = parse_acl(input)?;
    let consequence = match acl.permission {
        Permission::Allow => "Clients lose this permission at once, unless another ACL gives it too.",
        Permission::Deny => "Without this denial, other ACLs can allow the operation.",
    };
    Ok(Context::introduction(html! {
        (facts([
            ("Principal", html! { bdi { (acl.principal) } }),
            ("Permission", html! { (acl.permission.name()) }),
            ("Operation", html! { (acl.operation.name()) }),
            ("Resource", html! { (acl.resource_type.name()) " " bdi { (acl.resource_name) } }),
            ("Pattern type", html! { (acl.pattern_type.name()) }),
            ("Host", html! { bdi { (acl.host) } }),
        ]))
        (notice(Tone::Warning, consequence))
    }))
}
