// Package termtable prints tables and long lists for a command, and redraws them. It escapes all control characters.
//
// The package must not know where its data comes from.
package termtable
