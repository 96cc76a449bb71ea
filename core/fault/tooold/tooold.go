// Package tooold builds the error for a program that lacks a feature. The error names the program, and its hint is the
// command that updates it. A new feature needs nothing else for older programs.
//
// The package does not know how a caller has found out.
package tooold

import (
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/printable"
)

// The codes of the errors.
const (
	CodeAgent = "agent_too_old"
	CodePlane = "plane_too_old"
)

// Agent returns the error "the agent of MACHINE is too old WHAT". `what` begins with "for" or "to". `machine` is a word
// that `fleet update` accepts, or "" if the caller does not know the machine.
func Agent(machine, what string) *fault.Error {
	if machine == "" {
		return fault.New(fault.Refused, CodeAgent, "the agent is too old %s", what).WithHint("update the agent with fleet update")
	}
	return fault.New(fault.Refused, CodeAgent, "the agent of %s is too old %s", printable.Line(machine), what).
		WithHint("fleet update %s", printable.ShellCommand(machine))
}

// Plane returns the error "the plane is too old WHAT". `what` begins with "for" or "to".
func Plane(what string) *fault.Error {
	return fault.New(fault.Refused, CodePlane, "the plane is too old %s", what).
		WithHint("ask the plane's operator to update planed on all replicas: install the new version, and run systemctl restart planed")
}

// UnsupportedAgent returns the error for a machine whose agent gets only what an upgrade needs (see wire.Level.IsTooOld).
func UnsupportedAgent(machine string) *fault.Error {
	return Agent(machine, "for this command").WithHint("fleet update %s --or-order", printable.ShellCommand(machine))
}

// UnsupportedPlane returns the error for a plane that is too old for any command (see wire.Level.IsTooOld).
func UnsupportedPlane(url string) *fault.Error {
	return fault.New(fault.Refused, CodePlane, "the plane %s is too old for this fleet", url).
		WithHint("upgrade the server: fleet setup USER@HOST --upgrade")
}
