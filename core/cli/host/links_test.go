package host_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestLinksFromOldURLAreImported(t *testing.T) {
	p := inprocess.NewPlane(t)
	doc := `{"schema":"fleet.links/v1","plane":"https://old.example","links":[{"machine":"` + clitest.IDWeb + `","host":"web"}]}`
	if _, errOut, exit := p.RunWithInput(doc, "host", "import"); exit != 2 || !strings.Contains(errOut, "belong to the plane") {
		t.Errorf(`host import: got exit %v, stderr %q; want exit 2 and stderr containing "belong to the plane"`, exit, errOut)
	}
	if err := p.State().RecordURLs(t.Context(), "", "https://old.example"); err != nil {
		t.Fatal(err)
	}
	if _, errOut, exit := p.RunWithInput(doc, "host", "import"); exit != 0 || !strings.HasPrefix(errOut, "1 links imported") {
		t.Errorf(`host import: got exit %v, stderr %q; want exit 0 and stderr starting with "1 links imported"`, exit, errOut)
	}
}

func TestExportedLinksCanBeImported(t *testing.T) {
	a := inprocess.NewPlane(t)
	link := localstate.Link{MachineID: clitest.IDWeb, MachineName: "web-1", Host: "dana@web", SSHArgs: []string{"-p", "2222"}, LastResult: "ok", LastResultAt: "2026-01-02T03:04:05Z"}
	if err := a.State().Links().Save(t.Context(), link); err != nil {
		t.Fatal(err)
	}

	doc, _, exit := a.Run("host", "export")
	if exit != 0 {
		t.Fatalf("host export: got exit %v, want 0", exit)
	}

	b := inprocess.NewPlane(t)
	if _, errOut, exit := b.RunWithInput(doc, "host", "import", "-"); exit != fault.Usage || !strings.Contains(errOut, a.URL) {
		t.Error("links of another plane were taken: ", exit, errOut)
	}

	doc = strings.ReplaceAll(doc, a.URL, b.URL)
	if _, errOut, exit := b.RunWithInput(doc, "host", "import"); exit != 0 || !strings.Contains(errOut, "1 links imported") {
		t.Fatalf(`host import: got exit %v, stderr %q; want exit 0 and stderr containing "1 links imported"`, exit, errOut)
	}

	link.LastResult, link.LastResultAt = "", ""
	if links, _ := b.State().Links().All(); len(links) != 1 || links[0].Host != link.Host || links[0].LastResult != "" {
		t.Errorf("All: got %v, want 1 entry, links[0].Host = %v and empty links[0].LastResult", links, link.Host)
	}

	if _, errOut, _ := b.RunWithInput(doc, "host", "import"); !strings.Contains(errOut, "0 links imported, 1 already existed") {
		t.Errorf(`RunWithInput(doc, "host", "import"): got stderr %q, want text containing "0 links imported, 1 already existed"`, errOut)
	}

	for _, bad := range []string{"", "{}", doc + doc, strings.ReplaceAll(doc, "dana@web", "-oProxyCommand=x"), strings.ReplaceAll(doc, clitest.IDWeb, "m_x")} {
		if _, _, exit := b.RunWithInput(bad, "host", "import"); exit != fault.Usage {
			t.Errorf("%.60q: exit %d", bad, exit)
		}
	}

	if _, errOut, exit := b.Run("host", "unlink", "web"); exit != fault.NotFound {
		t.Error("a prefix unlinked: ", exit, errOut)
	}
	if _, errOut, exit := b.Run("host", "unlink", "web-1"); exit != 0 {
		t.Errorf("host unlink web-1: got exit %v, stderr %q; want exit 0", exit, errOut)
	}
}

// A write of links.json allocates memory for every link, so the allocations show how often the file is written.
func TestImportWritesLinksOnce(t *testing.T) {
	const n = 500
	f := inprocess.NewPlane(t)
	var links []localstate.Link
	for i := range n {
		links = append(links, localstate.Link{MachineID: wire.NewMachineID(), Host: fmt.Sprint("web", i), DataDir: "/d"})
	}

	text, _ := json.Marshal(map[string]any{"schema": wire.SchemaLinks, "plane": f.URL, "links": links})
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, errOut, _ := f.RunWithInput(string(text), "host", "import")
	runtime.ReadMemStats(&after)
	if links, _ := f.State().Links().All(); len(links) != n || after.Mallocs-before.Mallocs > 200*n {
		t.Errorf("%d links, %d allocations: %s", len(links), after.Mallocs-before.Mallocs, errOut)
	}
}

func TestImportOfOldExportKeepsWorkingLink(t *testing.T) {
	p := inprocess.NewPlane(t)
	link := localstate.Link{MachineID: inprocess.IDGone, MachineName: "web-1", Host: "web", DataDir: "/data"}
	if err := p.State().Links().Save(t.Context(), link); err != nil {
		t.Fatal(err)
	}

	export, _, _ := p.Run("host", "export")
	file := filepath.Join(t.TempDir(), "links.json")
	link.MachineID = clitest.IDWeb
	if err := errors.Join(os.WriteFile(file, []byte(export), 0o600), p.State().Links().Save(t.Context(), link)); err != nil {
		t.Fatal(err)
	}

	_, errOut, exit := p.Run("host", "import", file)
	if links, _ := p.State().Links().All(); exit != 0 || len(links) != 1 ||
		links[0].MachineID != clitest.IDWeb || !strings.Contains(errOut, "is already linked to machine") {
		t.Errorf("host import: got exit %v, stderr %q, links %v; want exit 0, the working link kept and a notice about it", exit, errOut, links)
	}
}
