// Package planecmd has the commands that only ask the plane, such as ls, rotate and token. Each command is in the file of
// its name.
//
// The package must not link SSH.
package planecmd
