// Package team has fleet team, which shares machines among colleagues. The workstation's package team makes
// the decisions.
package team
