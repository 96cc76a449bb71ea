// Package team decides what the commands do with a team: what this computer accepts of the directory, which changes it
// saves there, who is added or removed, and which signers the machines get.
//
// Package teamdir has the files and their rules, and package operator keeps this computer's state. This package must not
// know how a command line looks.
package team
