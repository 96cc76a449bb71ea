package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/machine"
)

// listWorld returns a world with two unnamed machines, and n machines named web-000, web-001 and so on.
func listWorld(t testing.TB, n int, labels map[string]string) *world {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	var group sync.WaitGroup
	for i := range n {
		group.Go(func() {
			a := machine.Admission{By: machine.Requester{AuditActor: "person:owner", Person: "owner"}, Name: fmt.Sprintf("web-%03d", i), Labels: labels,
				Installation: secret.New("").Digest(), CredentialDigest: secret.New("").Digest()}
			if _, err := w.store.Admit(t.Context(), a, w.clock.Now()); err != nil {
				t.Error(err)
			}
		})
	}

	group.Wait()
	return w
}

func fetch[T any](w *world, method, path, body string) (doc T) {
	w.t.Helper()
	rec := w.do(method, path, w.creds["token:read"], body)
	if err := json.Unmarshal(rec.Body.Bytes(), &doc); err != nil || rec.Code != http.StatusOK {
		w.t.Fatalf("%s: json.Unmarshal: got status %d, body %.200s; want status 200 and no error", path, rec.Code, rec.Body)
	}
	return doc
}

func TestPagesContainEachMachineOnce(t *testing.T) {
	large := map[string]string{}
	for i := range naming.MaxLabels {
		large[fmt.Sprintf("%063d", i)] = strings.Repeat("x", 63)
	}

	w := listWorld(t, 500, large)
	for limit, wantPages := range map[int]int{100: 6, 251: 2, 1000: 2} { // with the limit 1000, maxPageBytes ends the first page
		var keys []wire.MachineSortKey
		pages := 0
		for after := ""; pages == 0 || after != ""; pages++ {
			doc := fetch[wire.Machines](w, "GET", fmt.Sprintf("/v1/machines?limit=%d&after=%s", limit, after), "")
			for _, m := range doc.Machines {
				keys = append(keys, wire.MachineSortKey{Name: m.Name, ID: m.ID})
			}
			after = doc.Next
		}

		if pages != wantPages || len(keys) != 502 || !slices.IsSortedFunc(keys, wire.MachineSortKey.Compare) || len(slices.Compact(keys)) != 502 {
			t.Errorf("limit %d: %d machines in %d pages", limit, len(keys), pages)
		}
	}
}

func TestListWithoutLimitIsOrderedByID(t *testing.T) {
	doc := fetch[wire.Machines](listWorld(t, 30, nil), "GET", "/v1/machines?owner=owner", "")
	if len(doc.Machines) != 31 || doc.Paged || !slices.IsSortedFunc(doc.Machines, func(a, b wire.Machine) int { return strings.Compare(a.ID, b.ID) }) {
		t.Errorf("list: got %+v, want 31 machines on one page, sorted by ID", doc)
	}
}

func TestNamesAreCompletedAndResolved(t *testing.T) {
	w := listWorld(t, 111, map[string]string{"env": "prod"})
	for path, want := range map[string]string{
		"/v1/names?prefix=web-11":  "web-110",
		"/v1/names?prefix=m":       "",
		"/v1/labels":               "env",
		"/v1/labels?prefix=env%3D": "env=prod",
	} {
		if got := fetch[wire.Words](w, "GET", path, ""); strings.Join(got.Words, " ") != want {
			t.Errorf("%s: completion: got %+v, want the words of this case", path, got)
		}
	}

	if got := fetch[wire.Words](w, "GET", wire.PathNames, ""); len(got.Words) != 111 {
		t.Errorf("all names: %+v", got)
	}
	if doc := fetch[wire.Machines](w, "GET", "/v1/machines?match=web", ""); len(doc.Machines) != 100 || doc.MoreMatches != 11 {
		t.Errorf("%d machines and %d more", len(doc.Machines), doc.MoreMatches)
	}

	for _, typo := range []string{"wbe-007", "WEB-007", "web007", "webb-007", "wab-007"} {
		if doc := fetch[wire.Machines](w, "GET", "/v1/machines?match="+typo, ""); !slices.Equal(doc.SimilarNames, []string{"web-007"}) {
			t.Errorf(`%s: doc.Similar = %v, want ["web-007"]`, typo, doc.SimilarNames)
		}
	}

	found := fetch[wire.Resolved](w, "POST", wire.PathResolve, `{"words":["web-007","web-11","web","nobody","`+w.id+`","`+wire.NewMachineID()+`"]}`).Found
	if len(found) != 3 || found[0].Machine.Name != "web-007" || found[1].Machine.Name != "web-110" || found[2].Machine.ID != w.id {
		t.Errorf("resolved machines: got %+v, want web-007, web-110 and the test's own", found)
	}
}

func TestPlaneFindsMachinesWithLaterList(t *testing.T) { // R46
	w := listWorld(t, 3, nil)
	body, err := json.Marshal(wire.CheckBody{Lifecycle: wire.Lifecycle{State: "running"}, SignerKinds: &wire.SignerKinds{TeamReport: &wire.TeamReport{ListNumber: 5}}})
	must(t, err)
	w.checkIn(w.id, w.key, "instance=a; seq=1", string(body))

	for _, word := range []string{w.id, "*"} {
		for above, want := range map[string]int{"4": 1, "5": 0} {
			found := fetch[wire.Resolved](w, "POST", wire.PathResolve+"?list_above="+above, `{"signers":true,"words":["`+word+`"]}`).Found
			if len(found) != want || slices.ContainsFunc(found, func(r wire.ResolvedWord) bool { return r.Word != w.id }) {
				t.Errorf("%s above %s: got %+v", word, above, found)
			}
		}
	}
}

var badListQueries = []string{"limit=0", "limit=1001", "limit=x", "limit=1&after=web", "after=/m_aaaaaaaaaaaaaaaaaaaaaaaaaa", "match=a&limit=1",
	"accepting=yes", "readiness=fine", "owner=a&owner=b", "color=red"}

func TestBadListRequestsAreRefused(t *testing.T) {
	w := listWorld(t, 0, nil)
	for _, query := range badListQueries {
		if rec := w.do("GET", wire.PathMachines+"?"+query, w.creds["owner"], ""); rec.Code != http.StatusBadRequest {
			t.Errorf("%s: GET request: got status %d, body %s; want status 400", query, rec.Code, rec.Body)
		}
	}

	longest := strings.Repeat(`,"`+strings.Repeat("x", 63)+`"`, wire.MaxResolveNames)[1:]
	for words, want := range map[string]int{`""`: 400, `"a b"`: 400, longest: 200, longest + `,"a"`: 400} {
		if rec := w.do("POST", wire.PathResolve, w.creds["owner"], `{"words":[`+words+`]}`); rec.Code != want {
			t.Errorf("%.20s: POST PathResolve: got status %d, body %s; want status %v", words, rec.Code, rec.Body, want)
		}
	}
}

func FuzzListQuery(f *testing.F) {
	for _, query := range append(badListQueries, "limit=1&after=web/m_aaaaaaaaaaaaaaaaaaaaaaaaaa", "match=wbe&selector=a!=b") {
		f.Add(query)
	}

	w := listWorld(f, 3, nil)
	f.Fuzz(func(t *testing.T, query string) {
		if w.t = t; strings.ContainsFunc(query, func(r rune) bool { return r <= ' ' || r == 0x7f }) {
			return
		}
		if rec := w.do("GET", wire.PathMachines+"?"+query, w.creds["owner"], ""); rec.Code >= 500 || !json.Valid(rec.Body.Bytes()) {
			t.Errorf("listing machines: got status %d, body %s; want valid JSON and no server error", rec.Code, rec.Body)
		}
	})
}

func TestMemberDeletesOnlyOwnOfManyMachines(t *testing.T) { // R8, R23
	w := listWorld(t, 0, nil)
	remove := func(ids ...string) (int, string) {
		rec := w.do("POST", wire.PathDeletions, w.creds["member"], `{"machines":["`+strings.Join(ids, `","`)+`"]}`)
		return rec.Code, rec.Body.String()
	}

	for _, ids := range [][]string{{w.mine, "web"}, slices.Repeat([]string{w.mine}, wire.MaxDeletions+1)} {
		if code, body := remove(ids...); code != http.StatusBadRequest {
			t.Errorf("remove(ids): got status %v, body %v; want status 400", code, body)
		}
	}

	if code, body := remove(w.id, w.mine, w.mine, wire.NewMachineID()); strings.Count(body, `"m_`) != 1 ||
		!strings.Contains(body, w.mine) || w.store.CountMachines() != 1 {
		t.Errorf("remove: got code %v, body %q; want only the member's own machine deleted", code, body)
	}

	for range minQuota/wire.MaxDeletions + 1 {
		if code, _ := remove(slices.Repeat([]string{w.id}, wire.MaxDeletions)...); code == http.StatusTooManyRequests {
			return
		}
	}
	t.Error("the quota does not count each machine")
}

func TestPageCatchesUpOnMachineThatWasRenamedToEarlierPage(t *testing.T) {
	w := listWorld(t, 8, nil)
	first := fetch[wire.Machines](w, "GET", "/v1/machines?limit=5", "")
	for from, to := range map[string]string{"web-007": "a-007", "web-006": "z-006"} {
		id := fetch[wire.Machines](w, "GET", "/v1/machines?match="+from, "").Machines[0].ID
		if rec := w.do("POST", "/v1/machines/"+id+"/rename", w.creds["owner"], `{"name":"`+to+`"}`); rec.Code != http.StatusOK {
			t.Fatalf("cannot rename %s: %s", from, rec.Body)
		}
	}

	var names []string
	for _, m := range fetch[wire.Machines](w, "GET", fmt.Sprintf("/v1/machines?limit=5&after=%s&renamed_after=%d", first.Next, first.RenamedAfter), "").Machines {
		names = append(names, m.Name)
	}
	if want := []string{"web-003", "web-004", "web-005", "z-006", "a-007"}; !slices.Equal(names, want) {
		t.Errorf("got the second page %q, want %q", names, want)
	}
}
