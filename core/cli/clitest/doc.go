// Package clitest contains only tests. The scripts in testdata/script read like terminal sessions, and run
// against the real fleet and planed programs.
package clitest
