package planeclient

import (
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestPagesMustMakeProgress(t *testing.T) {
	for _, next := range []string{"web/" + oneID, "nonsense"} {
		c := &Client{
			url:  "https://plane",
			http: &http.Client{Transport: answering(fmt.Sprintf(`{"schema":%q,"paged":true,"machines":[],"next":%q}`, wire.SchemaMachines, next))},
		}
		if _, err := c.Machines(t.Context(), wire.MachineFilter{}); err == nil || fault.Of(err).Code != "not_a_plane" {
			t.Errorf(`%s: Machines: got %v, want an error with code "not_a_plane"`, next, err)
		}
	}
}

func TestResolveRefusesAnotherMachine(t *testing.T) {
	for word, ok := range map[string]bool{"web": true, oneID: true, "db": false, otherID: false} {
		doc := fmt.Sprintf(`{"schema":%q,"found":[{"word":%q,"machine":{"id":%q,"name":"web"}}]}`, wire.SchemaResolved, word, oneID)
		c := &Client{url: "https://plane", http: &http.Client{Transport: answering(doc)}}
		if _, err := c.ResolveMachines(t.Context(), []string{word}); (err == nil) != ok {
			t.Errorf("%s: ResolveMachines: got %v, want an error only for another machine", word, err)
		}
	}
}

func TestDeleterReportsEachMachine(t *testing.T) {
	d := client(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		var req wire.DeletionsRequest
		if json.NewDecoder(r.Body).Decode(&req) != nil || len(req.MachineIDs) > wire.MaxDeletions {
			w.WriteHeader(http.StatusForbidden)
			fmt.Fprint(w, `{"error":{"code":"forbidden"}}`)
			return
		}

		var doc wire.Deletions
		for _, id := range req.MachineIDs {
			if id != otherID {
				doc.Deleted = append(doc.Deleted, wire.DeleteAnswer{Machine: id})
			}
		}
		json.NewEncoder(w).Encode(doc)
	}).NewBatchDeleter()

	var group sync.WaitGroup
	defer group.Wait()

	for range 3 * wire.MaxDeletions {
		group.Go(func() {
			id := wire.NewMachineID()
			if a, err := d.Delete(t.Context(), id); err != nil || a.Machine != id {
				t.Errorf("Delete: got %+v, error %v; want Machine = %v and no error", a, err, id)
			}
		})
	}

	if _, err := d.Delete(t.Context(), otherID); err == nil || fault.Of(err).ExitStatus != fault.Refused {
		t.Errorf("Delete: got %v, want an error with exit fault.Refused", err)
	}
}

func TestMachineThatIsRenamedBetweenPagesIsListedOnce(t *testing.T) {
	c := client(t, func(w http.ResponseWriter, r *http.Request) {
		row := func(id, name string) wire.Machine {
			return wire.Machine{ID: id, Name: name, Presence: wire.Present, Lifecycle: wire.MachineLifecycle{State: wire.LifecycleRunning}}
		}

		page := wire.Machines{Schema: wire.SchemaMachines, Paged: true, RenamedAfter: 7, Machines: []wire.Machine{row(oneID, "b")}, Next: "b/" + oneID}
		if r.URL.Query().Has("after") {
			page.Next = ""
			page.Machines = []wire.Machine{row(oneID, "z")}
		}
		if r.URL.Query().Get("renamed_after") == "7" {
			page.Machines = append(page.Machines, row(otherID, "a"))
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(page)
	})

	list, err := c.Machines(t.Context(), wire.MachineFilter{})
	if err != nil || len(list.Machines) != 2 || list.Machines[0].Name != "a" || list.Machines[1].Name != "b" || list.RenamedAfter != 0 {
		t.Errorf("got %+v and %v, want the machines a and b", list, err)
	}
}
