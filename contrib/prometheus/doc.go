// Package prometheus contains alert rules for a plane's metrics, in fleet.rules.yml, and a Grafana
// dashboard, in fleet.dashboard.json. The tests run promtool, and check that a plane exports every
// metric that the two files use.
package prometheus
