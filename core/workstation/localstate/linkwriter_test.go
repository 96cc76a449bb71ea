package localstate

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
)

func TestLinksAreWrittenOnlyIfChanged(t *testing.T) {
	p, ctx := &Plane{dir: t.TempDir()}, t.Context()
	var group sync.WaitGroup
	for i := range 100 {
		group.Go(func() {
			if err := p.Links().Save(ctx, Link{MachineID: fmt.Sprint(i), MachineName: "web"}); err != nil {
				t.Error(err)
			}
		})
	}

	group.Wait()
	err := errors.Join(p.Links().Remove(ctx, "1", "2"), os.Link(p.filePath("links.json"), p.filePath("before")),
		p.Links().Remove(ctx, "1"), p.Links().Save(ctx, Link{MachineID: "3", MachineName: "web"}), p.Links().Update(ctx, "4", func(l *Link) { l.MachineName = "web" }))
	if links, _ := p.Links().All(); err != nil || len(links) != 98 {
		t.Fatalf("All: got %v, error %v; want 98 links and no error", len(links), err)
	}

	before, _ := os.Stat(p.filePath("before"))
	if after, _ := os.Stat(p.filePath("links.json")); !os.SameFile(before, after) {
		t.Error("the file was written again")
	}
}

func TestLookupOfOneLinkDoesNotParseAll(t *testing.T) {
	p := &Plane{dir: t.TempDir()}
	links := make([]Link, 1000)
	for i := range links {
		links[i] = Link{MachineID: fmt.Sprint(i), MachineName: "web"}
	}

	if err := p.Links().SaveAll(t.Context(), links); err != nil {
		t.Fatal(err)
	}
	if allocations := testing.AllocsPerRun(10, func() { p.Links().Get("7") }); allocations > 100 {
		t.Errorf("a lookup makes %v allocations", allocations)
	}
	if err := p.Links().Update(t.Context(), "7", func(l *Link) { l.MachineName = "db" }); err != nil {
		t.Fatal(err)
	}

	if l, found, err := p.Links().Get("7"); !found || l.MachineName != "db" {
		t.Errorf("got %+v, %v", l, err)
	}
}
