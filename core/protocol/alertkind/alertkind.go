// Package alertkind declares each kind of problem that a plane knows, once. The overview of fleet, the web pages, the
// notifications and the metrics all read the table Kinds.
//
// The invariant: a row is a function of a wire.Overview, so all four agree. The plane sends only facts. fleet takes the
// commands from its own copy of the table, so a plane cannot choose what a user runs.
//
// The package must not know stores, or how a message reaches a user.
package alertkind

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
)

// Kind is one kind of problem. It has exactly one of Machines, describe and count.
type Kind struct {
	Name       string // as in JSON and metrics
	Critical   bool   // work or service is lost now; other kinds are warnings
	NotifyMode NotifyMode
	// NotifyDelay is how long a problem lasts before it causes wire.NotifyProblem. Until then, it often ends by itself.
	NotifyDelay time.Duration
	// Machines is set for a wire.Concern.
	Machines *Machines
	// DescribedByClient means that fleet knows more than the plane, and so writes its own text and steps.
	DescribedByClient bool

	describe func(doc *wire.Overview, now time.Time) []Problem
	count    func(doc *wire.Overview) int // for a kind with OwnEvents, which the overviews list in detail
}

// NotifyMode says which notifications a kind causes.
type NotifyMode int

// Values of NotifyMode.
const (
	StartAndEnd NotifyMode = iota // wire.NotifyProblem and wire.NotifyResolved
	StartOnly                     // the end need not be good news
	OwnEvents                     // one event for each machine, batch or certificate
)

// Machines describes the machines that have one kind of concern.
type Machines struct {
	Title       string // a heading
	StatePhrase string // follows a number of machines
	// The other fields select the machines that can have the concern.
	Presence, Lifecycle, Readiness, Blocker string
	Clone                                   bool
}

// ListFlags returns the flags of fleet ls that list the machines, or nil.
func (m *Machines) ListFlags() []string {
	for _, flag := range [][]string{{"--lifecycle", m.Lifecycle}, {"--presence", m.Presence}, {"--readiness", m.Readiness}, {"--blocker", m.Blocker}} {
		if flag[1] != "" {
			return flag
		}
	}
	return nil
}

// Problem is one occurrence of a kind.
type Problem struct {
	Subject    string // tells the problems of one kind apart, and stays the same while the problem lasts
	Summary    string // one line
	Steps      []remedy.Step
	ExtraDelay time.Duration // is added to Kind.NotifyDelay
}

// ByName returns the kind with this name, or the zero value.
func ByName(name string) Kind {
	for _, k := range Kinds {
		if k.Name == name {
			return k
		}
	}
	return Kind{}
}

// Severity returns "critical" or "warning".
func (k Kind) Severity() string {
	if k.Critical {
		return "critical"
	}
	return "warning"
}

// Count returns how many machines, orders or other things have the problem.
func (k Kind) Count(doc *wire.Overview, now time.Time) int {
	switch {
	case k.Machines != nil:
		return k.concern(doc).Count
	case k.count != nil:
		return k.count(doc)
	}
	return len(k.describe(doc, now))
}

// FindProblems returns the present problems. All machines with one concern are one problem. A kind that is only counted has none.
func (k Kind) FindProblems(doc *wire.Overview, now time.Time) []Problem {
	if k.describe != nil {
		return k.describe(doc, now)
	}

	c := k.concern(doc)
	if k.Machines == nil || c.Count == 0 {
		return nil
	}

	var names []string
	for _, m := range c.FirstMachines {
		names = append(names, cmp.Or(m.Name, m.ID))
	}

	if c.Count > len(names) {
		names = append(names, "and more")
	}

	return singleProblem(fmt.Sprintf("%d %s: %s", c.Count, k.Machines.StatePhrase, strings.Join(names, ", ")))
}

func (k Kind) concern(doc *wire.Overview) wire.Concern {
	for _, c := range doc.Concerns {
		if c.Kind == k.Name {
			return c
		}
	}
	return wire.Concern{}
}

func singleProblem(summary string, steps ...remedy.Step) []Problem {
	return []Problem{{Summary: summary, Steps: steps}}
}

// RunAsPlanePrefix starts a command of planed under the account of its service.
const RunAsPlanePrefix = "runuser -u fleet -- planed "

// PlaneAdmin is the remedy.Step.WhoToAsk for work on the server.
const PlaneAdmin = "root on the plane's host"

// PlaneHostStep returns a step for the server's administrator.
func PlaneHostStep(effect remedy.Effect, text, line string) remedy.Step {
	return remedy.Step{Effect: effect, Text: text, Command: line, WhoToAsk: PlaneAdmin}
}
