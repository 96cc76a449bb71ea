//go:build integration

package released

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store/bolt"
)

// admitMany adds n machines to the store of the stopped plane. Every second one belongs to mo.
func (w *workstation) admitMany(n int) {
	st, err := bolt.Open(filepath.Join(w.data, "plane.db"), bolt.Options{Offline: true})
	if err != nil {
		w.t.Fatal(err)
	}
	defer st.Close()

	var group errgroup.Group
	group.SetLimit(256)
	for i := range n {
		group.Go(func() error {
			_, err := st.Admit(w.t.Context(), machine.Admission{By: machine.Requester{AuditActor: "person:dana", Person: []string{"dana", "mo"}[i%2]},
				Name: fmt.Sprintf("web-%04d", i), Labels: map[string]string{"lot": fmt.Sprint(i / 300)},
				Installation: secret.New("").Digest(), CredentialDigest: secret.New("").Digest()}, time.Now())
			return err
		})
	}

	if err := group.Wait(); err != nil {
		w.t.Fatal(err)
	}
}

// TestLongListsWorkAcrossVersions upgrades a plane, rolls it back and upgrades it again. The list of machines exceeds
// three limits: the size of a page, the number of rows that fleet aligns together, and the memory that --sort uses
// before it spills to a file.
func TestLongListsWorkAcrossVersions(t *testing.T) {
	old, now := Latest.Need(t).Bin, current(t)
	w, plane, _ := newWorkstation(t, old)
	fleet, oldFleet := filepath.Join(now, "fleet"), filepath.Join(old, "fleet")
	w.must(oldFleet, "login", w.url, "--ca-pin", plane.CAPin, "--invite-file", plane.InviteFile)
	w.stop()
	machines := 7200
	w.admitMany(machines)

	for round, planed := range []string{now, old, now} {
		w.programs = planed
		w.start()
		want := func(n int, text, program, args string) {
			t.Helper()
			if out := w.must(program, strings.Fields(args)...); strings.Count(out, text) != n {
				t.Errorf("round %d: %s %s prints %q %d times, want %d: %.300s", round, program, args, text, strings.Count(out, text), n, out)
			}
		}

		table := w.must(fleet, "ls")
		if strings.Count(table, "\n") != machines+1 || table != w.must(oldFleet, "ls") || table != w.must(fleet, "ls", "--sort", "load") {
			t.Errorf("round %d: the tables differ: %.300s", round, table)
		}

		var list wire.Machines
		if err := json.Unmarshal([]byte(w.must(fleet, "ls", "--json", "--owner", "mo")), &list); err != nil || len(list.Machines) != machines/2 {
			t.Errorf("round %d: mo has %d machines: %v", round, len(list.Machines), err)
		}
		addedField := regexp.MustCompile(`,\s+"machine_id": "\w+"`)
		if addedField.ReplaceAllString(w.must(fleet, "audit", "--json", "--since", "1h"), "") != w.must(oldFleet, "audit", "--json") {
			t.Errorf("round %d: the audit logs differ", round)
		}

		want(1, fmt.Sprint(machines, " never checked"), fleet, "overview") // a bare fleet gives the plane only three seconds
		want(11, "web-", fleet, "ls web-500? web-6000")
		want(1, "web-6000", oldFleet, "show web-6000")

		// In each round, the plane must list the machines that were renamed and labeled in the earlier rounds.
		want(round, "new-", fleet, "ls -l changed=yes")
		w.must(fleet, "rename", fmt.Sprint("web-100", round), fmt.Sprint("new-", round))
		w.must(fleet, "label", fmt.Sprint("new-", round), "changed=yes")
		want(2, "  deleted", fleet, fmt.Sprintf("delete web-20%d0 web-20%[1]d1", round))
		want(300, "  deleted", fleet, fmt.Sprint("delete --yes -l lot=", round))
		machines -= 302
		w.stop()
	}

	w.must(filepath.Join(now, "planed"), "check", "--data", w.data)
}
