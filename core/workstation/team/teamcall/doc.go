// Package teamcall connects package team to a command: it finds the command's plane and key, and reads and saves the
// team's directory around each command. Commands of all subjects use it, so it is no part of core/cli/team.
//
// The package must decide nothing.
package teamcall
