//go:build integration

package year

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/advice"
	"fleet.example/fleet/planed/cli"
)

// This file runs the steps for the problems that no event of a year causes.

// stepsFor returns the steps of a problem that fleet must show.
func (w *world) stepsFor(p *person, kind string) []remedy.Step {
	items := (&sitting{world: w, person: p}).ask()
	i := slices.IndexFunc(items, func(item advice.Item) bool { return item.Kind == kind })
	if i < 0 {
		w.failf("fleet shows no problem of the kind %s", kind)
	}
	return items[i].Steps
}

// typeSteps runs the commands for a problem, up to the first one that contains "last".
func (w *world) typeSteps(p *person, kind, last string) {
	for _, step := range w.stepsFor(p, kind) {
		if step.Command != "" {
			w.typeHint(p, step.Command)
		}
		if strings.Contains(step.Command, last) {
			return
		}
	}
	w.failf("no step has %q", last)
}

func TestStepsRenewTokenAndKey(t *testing.T) {
	playStory(t, func(w *world, dana, _ *person) {
		w.mustf(dana, "fleet token add report --scope read --expires 40d --out report.token")
		now := time.Now()
		for _, days := range []int{40, 400} {
			until := now.AddDate(0, 0, days).Format(time.DateOnly)
			w.mustf(dana, "fleet team add boss --view --key %s --until %s", w.keyFileOf(dana, w.newPerson("boss", member)), until)
		}

		later := now.AddDate(0, 0, 400).Format(time.DateOnly)
		w.passDays(35)
		w.typeSteps(dana, "expiring", "token rm")
		w.typeSteps(dana, "key_ends", "team add")
		w.requireContent(dana)
		w.exits(0, dana, "fleet team status", later)
	})
}

func TestStepsEndSuspicionOfClone(t *testing.T) {
	playStory(t, func(w *world, dana, _ *person) {
		clone := w.newDevice()
		w.check(copyTree(w.machines[0].data, clone.data))
		clone.switchOn(w.network)
		w.wait(5 * time.Minute)
		w.stepsFor(dana, wire.ConcernClone)
		clone.switchOff()
		w.typeSteps(dana, wire.ConcernClone, "rotate")
		w.requireContent(dana)
	})
}

func TestStepsEndStuckOrders(t *testing.T) {
	playStory(t, func(w *world, dana, _ *person) {
		w.mustf(dana, "fleet run logger-1 --detach --timeout 0 -- hang")
		w.mustf(dana, "fleet run logger-1 --detach -- restart-logger")
		w.wait(time.Hour)
		w.typeSteps(dana, wire.ConcernStuck, "--running")
		w.requireContent(dana)
	})
}

func TestStepsFinishRotationAndRebuildImage(t *testing.T) {
	playStory(t, func(w *world, dana, _ *person) {
		w.mustf(dana, "fleet image build logger --out logger.sh")
		w.switchOff(w.machines[2])
		pins := regexp.MustCompile(`sha256:\w+`).FindAllString(w.onServer("planed ca new-root"), -1)
		w.mustf(dana, "fleet rotate ca --to %s", pins[len(pins)-1])
		w.typeSteps(dana, "rotation", "--leave")
		before := w.read(dana.home, "logger.sh")
		w.typeSteps(dana, "outdated_image", "image build")
		if w.read(dana.home, "logger.sh") == before {
			w.failf("the step lacks the flags of the earlier build")
		}
		w.requireContent(dana)
	})
}

func TestStepsRenewCertificate(t *testing.T) {
	playStory(t, func(w *world, dana, _ *person) {
		w.passDays(5*365 - 10)
		line := w.stepsFor(dana, "expiring")[0].Command
		line = strings.TrimPrefix(line, "runuser -u fleet -- ")
		w.onServer(strings.TrimSuffix(line, " && systemctl reload planed"))
		w.requireContent(dana)
	})
}

// onServer runs a command of planed in the data directory, and returns its output. A restart stands for the reload.
func (w *world) onServer(line string) string {
	w.stopServer()
	w.check(os.Chdir(w.server.planeDir))
	screen := new(terminal)
	std := command.IO{Stdin: screen, Stdout: screen, Stderr: screen,
		Getenv:        func(string) string { return "" },
		NotifySignals: func(chan<- os.Signal, ...os.Signal) func() { return func() {} }}
	if cli.App(programVersion).MainContext(w.t.Context(), append(strings.Fields(line), "--data", w.server.planeDir), std) != 0 {
		w.failf("%s fails: %s", line, screen)
	}

	w.startServer()
	w.rest()
	return screen.String()
}
