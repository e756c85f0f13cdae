// SPDX-License-Identifier: Apache-2.0
//! Turns the short description of a dashboard into Grafana's JSON model, and lays out its panels.

use anyhow::Result;
use serde::Deserialize;
use serde_json::{Value, json};

/// Width of Grafana's grid.
const GRID_WIDTH: usize = 24;
/// Version of the JSON model of Grafana 10.4. Later versions migrate it.
const SCHEMA_VERSION: u32 = 39;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Dashboard {
    title: String,
    description: String,
    /// Label matchers that replace `$scope` in all expressions.
    #[serde(default)]
    scope: String,
    #[serde(default)]
    variables: Vec<Variable>,
    rows: Vec<Row>,
}

/// A menu with the values that `label` has in `series`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Variable {
    name: String,
    series: String,
    label: String,
    /// If several values can be selected: the regular expression for "All".
    all: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Row {
    title: String,
    panels: Vec<Panel>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Panel {
    title: String,
    description: String,
    #[serde(default)]
    kind: Kind,
    /// Grafana's name of the unit.
    unit: Option<String>,
    /// Of a number: the value that is green.
    normal: Option<Normal>,
    /// Of a table: the heading of the values. Without it the table shows only labels.
    column: Option<String>,
    queries: Vec<Query>,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum Kind {
    /// Values over time.
    #[default]
    Graph,
    /// The present value.
    Number,
    /// The present series, one in each line.
    Table,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Normal {
    value: u32,
    /// The colour of all other values.
    otherwise: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Query {
    expr: String,
    #[serde(default)]
    legend: String,
}

/// The JSON of the dashboard that `source` describes, with one panel in each line.
pub(crate) fn render(name: &str, source: &str) -> Result<String> {
    let dashboard: Dashboard = serde_yaml::from_str(source)?;
    let mut variables =
        vec![json!({"type": "datasource", "name": "datasource", "label": "data source", "query": "prometheus"})];
    variables.extend(dashboard.variables.iter().map(|variable| variable.model(&dashboard.scope)));
    let mut model = json!({
        "uid": format!("odradek-{name}"),
        "title": dashboard.title,
        "description": dashboard.description,
        "tags": ["odradek"],
        "schemaVersion": SCHEMA_VERSION,
        "time": {"from": "now-3h", "to": "now"},
        "refresh": "1m",
        // All graphs share the crosshair.
        "graphTooltip": 1,
        "annotations": {"list": []},
        "templating": {"list": variables},
        "links": [{
            "type": "dashboards", "title": "Odradek", "tags": ["odradek"], "icon": "external link", "tooltip": "",
            "asDropdown": false, "targetBlank": false, "includeVars": true, "keepTime": true,
        }],
    });
    // The order must not depend on whether serde_json is built to preserve it.
    model.sort_all_objects();
    let fields = model.as_object().into_iter().flatten().map(|(name, value)| format!("  \"{name}\": {value},"));
    let panels = lay_out(&dashboard).into_iter().map(|panel| format!("    {panel}"));
    let (fields, panels) = (fields.collect::<Vec<_>>().join("\n"), panels.collect::<Vec<_>>().join(",\n"));
    Ok(format!("{{\n{fields}\n  \"panels\": [\n{panels}\n  ]\n}}\n"))
}

/// The rows and panels with their ids and positions. The panels of a line share its width.
fn lay_out(dashboard: &Dashboard) -> Vec<Value> {
    let mut models = Vec::new();
    let mut y = 0;
    let mut place = |mut model: Value, position: Value| {
        model["id"] = json!(models.len() + 1);
        model["gridPos"] = position;
        model.sort_all_objects();
        models.push(model);
    };
    for row in &dashboard.rows {
        let model = json!({"type": "row", "title": row.title, "collapsed": false, "panels": []});
        place(model, json!({"x": 0, "y": y, "w": GRID_WIDTH, "h": 1}));
        y += 1;
        for similar in row.panels.chunk_by(|a, b| (a.kind == Kind::Number) == (b.kind == Kind::Number)) {
            let (panels_per_line, height) = if similar[0].kind == Kind::Number { (8, 4) } else { (3, 8) };
            for line in similar.chunks(panels_per_line) {
                let width = GRID_WIDTH / line.len();
                for (index, panel) in line.iter().enumerate() {
                    place(panel.model(&dashboard.scope), json!({"x": index * width, "y": y, "w": width, "h": height}));
                }
                y += height;
            }
        }
    }
    models
}

fn data_source() -> Value {
    json!({"type": "prometheus", "uid": "${datasource}"})
}

impl Variable {
    fn model(&self, scope: &str) -> Value {
        let mut model = json!({
            "type": "query",
            "name": self.name,
            "datasource": data_source(),
            "query": format!("label_values({}, {})", self.series.replace("$scope", scope), self.label),
            // When the time range changes; alphabetically.
            "refresh": 2,
            "sort": 1,
            "multi": self.all.is_some(),
            "includeAll": self.all.is_some(),
        });
        if let Some(all) = &self.all {
            model["allValue"] = json!(all);
            model["current"] = json!({"text": "All", "value": "$__all"});
        }
        model
    }
}

impl Panel {
    fn model(&self, scope: &str) -> Value {
        let targets = ('A'..).zip(&self.queries).map(|(id, query)| {
            json!({
                "refId": id,
                "datasource": data_source(),
                "expr": query.expr.replace("$scope", scope),
                "legendFormat": query.legend,
                // A number must not show the last value of a series that has ended.
                "instant": self.kind != Kind::Graph,
                "range": self.kind == Kind::Graph,
                "format": if self.kind == Kind::Table { "table" } else { "time_series" },
            })
        });
        let mut model = json!({
            "title": self.title,
            "description": self.description,
            "datasource": data_source(),
            "targets": targets.collect::<Vec<_>>(),
            "fieldConfig": {"defaults": {"unit": self.unit.as_deref().unwrap_or("short")}, "overrides": []},
        });
        match self.kind {
            Kind::Graph => {
                model["type"] = json!("timeseries");
                model["fieldConfig"]["defaults"]["min"] = json!(0);
                model["options"] = json!({
                    "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom", "calcs": []},
                    "tooltip": {"mode": "multi", "sort": "desc"},
                });
            }
            Kind::Number => {
                model["type"] = json!("stat");
                model["fieldConfig"]["defaults"]["thresholds"] = json!({"mode": "absolute", "steps": self.colours()});
            }
            Kind::Table => {
                model["type"] = json!("table");
                model["transformations"] = json!([{"id": "organize", "options": {
                    "excludeByName": {"Time": true, "Value": self.column.is_none()},
                    "renameByName": {"Value": self.column.as_deref().unwrap_or_default()},
                }}]);
            }
        }
        model
    }

    /// The colours of a number. Each applies from its value on.
    fn colours(&self) -> Value {
        match &self.normal {
            None => json!([{"value": null, "color": "text"}]),
            Some(Normal { value, otherwise }) => json!([
                {"value": null, "color": otherwise},
                {"value": value, "color": "green"},
                {"value": value + 1, "color": otherwise},
            ]),
        }
    }
}
