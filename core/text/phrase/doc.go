// Package phrase puts names, numbers and the states of machines and orders into words.
//
// The package must not print, or know where its data comes from.
package phrase
