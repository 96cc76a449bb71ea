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

// Kind is one kind of problem. It has exactly one of MachineConcern, findProblems and countAffected.
type Kind struct {
	Name       string // as in JSON and metrics
	Critical   bool   // work or service is lost now; other kinds are warnings
	NotifyMode NotifyMode
	// NotifyDelay is how long a problem lasts before it causes wire.NotifyProblem. Until then, it often ends by itself.
	NotifyDelay time.Duration
	// MachineConcern is set for a wire.Concern.
	MachineConcern *MachineConcern
	// DescribedByClient means that fleet knows more than the plane, and so writes its own text and steps.
	DescribedByClient bool

	findProblems  func(doc *wire.Overview, now time.Time) []Problem
	countAffected func(doc *wire.Overview) int // for a kind with OwnEvents, which the overviews list in detail
}

// NotifyMode says which notifications a kind causes.
type NotifyMode int

// Values of NotifyMode.
const (
	StartAndEnd NotifyMode = iota // wire.NotifyProblem and wire.NotifyResolved
	StartOnly                     // the end need not be good news
	OwnEvents                     // one event for each machine, batch or certificate
)

// MachineConcern describes the machines that have one kind of concern.
type MachineConcern struct {
	Title            string // a heading
	PhraseAfterCount string // follows a number of machines
	// The other fields select the machines that can have the concern.
	PresenceFilter, LifecycleFilter, ReadinessFilter, BlockerFilter string
	OnlyClones                                                      bool
}

// LsFilterFlags returns the flags of fleet ls that list the machines, or nil.
func (m *MachineConcern) LsFilterFlags() []string {
	for _, flag := range [][]string{{"--lifecycle", m.LifecycleFilter}, {"--presence", m.PresenceFilter},
		{"--readiness", m.ReadinessFilter}, {"--blocker", m.BlockerFilter}} {
		if flag[1] != "" {
			return flag
		}
	}
	return nil
}

// Problem is one occurrence of a kind.
type Problem struct {
	DedupKey         string // tells the problems of one kind apart, and stays the same while the problem lasts
	Summary          string // one line
	RemedySteps      []remedy.Step
	ExtraNotifyDelay time.Duration // is added to Kind.NotifyDelay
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

// CountAffected returns how many machines, orders or other things have the problem.
func (k Kind) CountAffected(doc *wire.Overview, now time.Time) int {
	switch {
	case k.MachineConcern != nil:
		return k.concernFromOverview(doc).Count
	case k.countAffected != nil:
		return k.countAffected(doc)
	}
	return len(k.findProblems(doc, now))
}

// FindProblems returns the present problems. All machines with one concern are one problem. A kind that is only counted has none.
func (k Kind) FindProblems(doc *wire.Overview, now time.Time) []Problem {
	if k.findProblems != nil {
		return k.findProblems(doc, now)
	}

	c := k.concernFromOverview(doc)
	if k.MachineConcern == nil || c.Count == 0 {
		return nil
	}

	var names []string
	for _, m := range c.FirstMachines {
		names = append(names, cmp.Or(m.Name, m.ID))
	}

	if c.Count > len(names) {
		names = append(names, "and more")
	}

	return singleProblem(fmt.Sprintf("%d %s: %s", c.Count, k.MachineConcern.PhraseAfterCount, strings.Join(names, ", ")))
}

func (k Kind) concernFromOverview(doc *wire.Overview) wire.Concern {
	for _, c := range doc.Concerns {
		if c.Kind == k.Name {
			return c
		}
	}
	return wire.Concern{}
}

func singleProblem(summary string, steps ...remedy.Step) []Problem {
	return []Problem{{Summary: summary, RemedySteps: steps}}
}

// RunAsPlanePrefix starts a command of planed under the account of its service.
const RunAsPlanePrefix = "runuser -u fleet -- planed "

// PlaneAdmin is the remedy.Step.WhoToAsk for work on the server.
const PlaneAdmin = "root on the plane's host"

// PlaneHostStep returns a step for the server's administrator.
func PlaneHostStep(effect remedy.Effect, text, line string) remedy.Step {
	return remedy.Step{Effect: effect, Text: text, Command: line, WhoToAsk: PlaneAdmin}
}
