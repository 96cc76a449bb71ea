package advice

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/joinfiles"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/release"
)

// Item is one thing that needs attention.
type Item struct {
	Kind     string   `json:"kind"`
	Problem  string   `json:"problem"`
	Machines []string `json:"machines,omitempty"` // the plane names only the first few
	Steps    []Step   `json:"steps"`
}

// Effect says what a step does about its item.
type Effect string

// Values of Effect, from harmless to destructive.
const (
	Look   Effect = "look" // it only shows more
	Mend   Effect = "mend"
	Accept Effect = "accept" // it ends the item, and mends nothing
	Remove Effect = "remove" // it gives up a machine, a key or some work
)

// Step is one thing that a person can do.
type Step struct {
	Effect Effect `json:"effect"`
	// Text is the condition or the purpose of the command. Without a command, it says what to do.
	Text    string `json:"text,omitempty"`
	Command string `json:"command,omitempty"` // a line for the shell
	// Who is empty if the caller can do the step on this computer.
	Who      string `json:"who,omitempty"`
	Destroys string `json:"destroys,omitempty"`
}

// Facts is all that the advice rests on. A part that the caller may not read is empty.
type Facts struct {
	Now      time.Time
	ClockErr error // see planeclient.Client.WrongClock
	Caller   Caller
	Overview wire.Overview
	// Machines has the machines of the overview's concerns by ID, and also by name if that is unique.
	Machines map[string]wire.Machine
	Hosts    map[string]string // the SSH destinations of those machines, by ID
	// OpenOrders has open orders of a few machines that are stuck or away, by ID, the latest first.
	OpenOrders    map[string][]wire.OrderRecord
	Rotations     map[string]wire.MaterialRotation // by the keys of Overview.Stragglers
	Tokens        []wire.Token
	CanMeet       bool // a built-in depot reaches the machines without a link
	HasDepot      bool
	Usage         *depot.Usage
	Team          *Team // nil without a team
	Releases      []release.Summary
	ReleasesErr   error
	Outdated      joinfiles.Names
	ImageBuild    *operator.ImageBuild // of the first outdated image, or nil
	WaitingCopies int
	Approvals     map[string]operator.Approval // see operator.Plane.BegunApprovals
}

// Items returns what needs attention, causes before their effects. The result is never nil.
func (f *Facts) Items() []Item {
	items := []Item{}
	for _, find := range []func() []Item{f.server, f.backups, f.team, f.machines, f.releases, f.orders, f.joining, f.rotations} {
		items = append(items, find()...)
	}
	return items
}

// step returns a step with the command "fleet ARGS", or without a command if there are no arguments.
func step(effect Effect, text string, args ...string) Step {
	s := Step{Effect: effect, Text: text}
	if len(args) > 0 {
		s.Command = "fleet " + printable.Shell(args...)
	}
	return s
}

func look(args ...string) Step { return step(Look, "", args...) }

func (s Step) by(who string) Step {
	s.Who = who
	return s
}

func (s Step) destroying(what string) Step {
	s.Destroys = what
	return s
}

func item(kind, problem string, steps ...Step) Item {
	return Item{Kind: kind, Problem: problem, Steps: steps}
}

// about returns the item for machines in a state, such as "2 silent: db, web".
func about(kind, state string, names []string, steps ...Step) Item {
	problem := fmt.Sprintf("%d %s: %s", len(names), state, someNames(names, len(names)))
	return Item{kind, problem, names, steps}
}

// someNames lists the first few of "count" names.
func someNames(names []string, count int) string {
	names = firstFew(names)
	if count > len(names) {
		names = slices.Concat(names, []string{"…"})
	}
	return strings.Join(names, ", ")
}

func firstFew[T any](all []T) []T { return all[:min(len(all), wire.OverviewNames)] }

func namesOf(places []wire.MachinePlace) (names []string) {
	for _, p := range firstFew(places) {
		names = append(names, cmp.Or(p.Name, p.ID))
	}
	return names
}

// word returns a name or an ID from the plane as an argument. A malformed one becomes a word that every command refuses.
func word(name string) string {
	if wire.CheckName(name) != nil && !wire.IsMachineID(name) && !wire.IsOrderID(name) {
		return "(malformed)"
	}
	return name
}

// withNames appends names to the arguments of a command.
func withNames(names []string, args ...string) []string {
	for _, name := range names {
		args = append(args, word(name))
	}
	return args
}
