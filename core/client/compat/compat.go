// Package compat has what the workstation needs only because of released agents and planes. Each piece names the
// releases that it serves, and can go when they do. Only this package may recognize an error by its words, because the
// words of a released program cannot change. It knows nothing about commands, SSH or HTTP.
//
// A new feature adds nothing here. It is named in wire.AgentFeatures or wire.PlaneFeatures, and package tooold reports a
// program that lacks it.
package compat

import "strings"

// RefusalSuffix is how a released agent ends the message with which it refuses a request that it does not know. The code of
// such a refusal also has other causes.
type RefusalSuffix string

// The refusals of the agents of d764ad5 and 1edeeb83.
const (
	UnknownPath         RefusalSuffix = "no such path"
	UnknownTreeOp       RefusalSuffix = "send, receive or lane"
	UnknownConflictMode RefusalSuffix = "replace, merge-json or fail"
)

// Matches reports whether an agent's message is this refusal.
func (u RefusalSuffix) Matches(message string) bool { return strings.HasSuffix(message, string(u)) }

// IsUnknownFieldError reports whether a plane has refused a request because it does not know this field. Such a plane states no
// features.
//
// It serves the planes of d764ad5 and 1edeeb83, also as one replica among newer ones.
func IsUnknownFieldError(err error, field string) bool {
	return err != nil && strings.Contains(err.Error(), `unknown field "`+field+`"`)
}
