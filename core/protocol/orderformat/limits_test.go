package orderformat

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestKeyPublishesOnlyWithinItsLimits(t *testing.T) { // R37
	interpreted := func(line string) func(*wire.Order, *wire.SignerLimits) {
		return func(o *wire.Order, l *wire.SignerLimits) {
			o.Script = []byte(line + "\n")
			l.AllowedScripts[0].SHA256 = wire.ScriptDigest(o.Script)
		}
	}

	for name, c := range map[string]struct {
		change func(*wire.Order, *wire.SignerLimits)
		want   string // "" if the order is allowed
	}{
		"three scripts":     {func(*wire.Order, *wire.SignerLimits) {}, ""},
		"no right to files": {func(_ *wire.Order, l *wire.SignerLimits) { l.AllowFiles = false }, "--allow-files"},
		"entry without it": {func(o *wire.Order, l *wire.SignerLimits) {
			o.Depot, o.Each, l.AllowFiles = nil, &wire.PerMachineFile{}, false
		}, "--allow-files"},
		"other release":  {func(o *wire.Order, _ *wire.SignerLimits) { o.Release.Name = "os" }, "--allow-release os"},
		"removal":        {func(o *wire.Order, _ *wire.SignerLimits) { o.Release.Version = "" }, "remove"},
		"renamed script": {func(o *wire.Order, _ *wire.SignerLimits) { o.Argv[0] = "other.sh" }, "only under the name deploy.sh"},
		"files for a command": {func(o *wire.Order, l *wire.SignerLimits) {
			o.Script, l.AllowedCommands = nil, [][]string{{"deploy.sh"}}
		}, "only with a script"},
		"no scripts left":      {func(_ *wire.Order, l *wire.SignerLimits) { l.AllowedScripts = nil }, "may not run the script"},
		"expired":              {func(_ *wire.Order, l *wire.SignerLimits) { l.ValidUntil.Time = time.Unix(1, 0) }, "the key expired"},
		"python":               {interpreted("#!/usr/bin/env python3"), ""},
		"shell with options":   {interpreted("#!/bin/bash -eu"), ""},
		"relative interpreter": {interpreted("#!bin/sh"), "interpreter"},
		"relative through env": {interpreted("#!/usr/bin/env ./sh"), "interpreter"},
		"unknown interpreter":  {interpreted("#!/usr/bin/env bun"), "interpreter"},
	} {
		o := &wire.Order{Argv: []wire.Exact{"deploy.sh"}, Script: []byte("deploy"), Depot: &wire.OrderDepot{Files: &wire.OrderFiles{}},
			Release: &wire.ReleaseMark{Name: "till", Version: "v4", Number: 4},
			Phases: &wire.OrderPhases{SoakS: 60, Verify: &wire.OrderScript{Name: "healthy.sh", Content: []byte("healthy")},
				Undo: &wire.OrderScript{Name: "back.sh", Content: []byte("back")}}}

		limits := &wire.SignerLimits{AllowFiles: true, PublishableReleases: []string{"till"}}
		for _, script := range []string{"deploy", "healthy", "back"} {
			limits.AllowedScripts = append(limits.AllowedScripts, wire.AllowedScript{SHA256: wire.ScriptDigest([]byte(script)), Name: script + ".sh"})
		}

		c.change(o, limits)
		err := CheckExpiryAndLimits(wire.Signer{Limits: limits}, o, time.Now())
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}
