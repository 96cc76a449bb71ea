// Package view shows tables, long lists and the states of machines as text. Everything that it prints has its control
// characters escaped.
//
// The package must not know where its data comes from.
package view
