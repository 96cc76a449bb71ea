// Package team decides what the commands do with a team: what this computer accepts of the directory, which changes it
// saves there, who is added or removed, what is left of a removal, and which lists a machine gets.
//
// The decisions are functions of plain data. An Editor reads the directory before them, and signs after them. Package
// teamdir has the files and their rules, and package operator keeps this computer's state. This package must not know a
// command line: it asks nothing, defines no flag, and reports through a Printer.
package team
