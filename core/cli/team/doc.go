// Package team has fleet team, which shares machines among colleagues. The workstation's package team makes
// the decisions.
//
// # Risks of reopening a restored server
//
// The administrator accepts each risk by name, with fleet login --accept-risk. absent-machines: machines that have not
// checked in may know of a removal that the workstation missed. lost-change: machines have a newer member list; fleet
// repeats the removals that they report, and discards the rest of that change. old-access: the backup's tokens, and its
// keys from outside the member list, work again even if they were revoked later. no-admin: a full member who is not an
// administrator becomes an owner. other-root: the workstation does not trust the backup's root; if the root was rotated
// after the backup, all machines must be reinstalled, and the root rotated again.
package team
