//go:build integration

package clitest

import (
	"flag"
	"testing"
)

var trafficMachines = flag.Int("traffic-machines", 5000, "how many machines BenchmarkTraffic has")

// forOneMachine has commands that concern only kiosk-1.
var forOneMachine = []string{
	"run kiosk-1 --detach -- true",
	"run -l site=one --detach -- true",
	"run kiosk-1 --release tool=v1 --detach -- true",
	"ls kiosk-1",
}

// newCountedTeam returns a team whose machines have one release. The member's caches are filled.
func newCountedTeam(t testing.TB, machines int) *agedTeam {
	team := newAgedTeam(t, machines)
	team.fleet("label kiosk-1 site=one")
	team.age(0, 0, 0)
	team.fleet("overview")
	return team
}

// BenchmarkTraffic counts what the plane and the depot send to a command, with TLS.
func BenchmarkTraffic(b *testing.B) {
	team := newCountedTeam(b, *trafficMachines)
	for _, line := range append([]string{"overview", "ls"}, forOneMachine...) {
		b.Logf("%-50s %6d kB", line, team.fleet(line).DownBytes/1000)
	}
}

func TestListsAreCompressedAndOneMachineNeedsNoList(t *testing.T) {
	team := newCountedTeam(t, 200)
	all := team.fleet("ls --jsonl")
	list := all.DownBytes - team.fleet("ls kiosk-1").DownBytes
	if list <= 0 || list > len(all.out)/8 {
		t.Errorf("a list of %d bytes takes %d bytes", len(all.out), list)
	}

	if events := team.fleet("events kiosk-1").DownBytes; events > all.DownBytes {
		t.Errorf("the events of one machine take %d bytes, and all machines %d", events, all.DownBytes)
	}

	byName := team.fleet(forOneMachine[0]).DownBytes
	if byLabel := team.fleet(forOneMachine[1]).DownBytes; byLabel > byName+list/2 || byName > all.DownBytes {
		t.Errorf("a run takes %d bytes by label and %d by name; the list has %d", byLabel, byName, list)
	}
}
