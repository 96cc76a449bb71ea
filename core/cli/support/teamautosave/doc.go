// Package teamautosave fetches and saves the team's directory around each command, and offers to sign labels.
// Commands of all subjects use it, so it is no part of core/cli/team.
//
// The package must decide nothing.
package teamautosave
