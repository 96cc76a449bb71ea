// Package clitest has the sample records and the golden files' comparison that the tests of the command line share.
// Only tests import it.
//
// Its own tests are the scripts in testdata/script. They read like terminal sessions, and run against the real fleet
// and planed programs.
package clitest
