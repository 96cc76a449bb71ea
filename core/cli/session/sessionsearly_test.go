package session

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
)

func TestOverviewDoesNotWaitForSlowMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out programs.Output
		c := &command.Call{Stdout: command.NewText(&out), Stderr: command.NewText(&out), Getenv: func(string) string { return "" }}
		early := &incrementalCompactTable{table: compactTable{manyMachines: true}}
		responds := func(name string) {
			var done fanout.Success
			done.Name = name
			done.JSONDocument = &wire.Sessions{Sessions: []wire.Session{{ID: "s_" + name}}}
			early.add(c, done)
		}
		wantRows := func(want string) {
			t.Helper()
			var got []string
			for line := range strings.Lines(out.String()) {
				got = append(got, strings.Fields(line)[0])
			}
			if strings.Join(got, " ") != want {
				t.Errorf("want the rows %s, got:\n%s", want, &out)
			}
		}

		responds("web")
		responds("db")
		time.Sleep(time.Minute)
		wantRows("MACHINE db web")
		responds("attic")
		if err := early.finish(c); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		wantRows("MACHINE db web attic")
	})
}
