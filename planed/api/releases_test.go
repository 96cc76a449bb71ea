package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/bolt"
	"fleet.example/fleet/planed/store/postgres"
	"fleet.example/fleet/planed/store/storetest"
)

// versionBatch returns a batch that brings a version to the machines.
func versionBatch(mark wire.ReleaseMark, now time.Time, machines ...string) *wire.BatchSubmission {
	id := mark.Name + "-" + mark.Version
	batch := &wire.BatchSubmission{BatchID: id, Size: len(machines), About: &wire.BatchAbout{Kind: wire.KindRelease, All: true, Release: &mark}}
	for _, m := range machines {
		batch.Orders = append(batch.Orders, *submission(m, id, now.Add(time.Hour)))
	}
	return batch
}

func TestReportHasVersionsAndOrdersThatMachinesLack(t *testing.T) { // R51
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	now := w.clock.Now()
	publish := func(who, version string, signed time.Time, machines ...string) int {
		mark := wire.ReleaseMark{Name: "till", Version: version, Number: signed.UnixMilli()}
		return w.as(who, "POST", wire.PathBatches, versionBatch(mark, now, machines...), nil)
	}

	// expect checks the latest marks, and for both machines their versions and orders.
	expect := func(who, want string) {
		t.Helper()
		var report wire.ReleaseReport
		if code := w.as(who, "GET", wire.PathReleases, nil, &report); code != http.StatusOK {
			t.Fatalf("GET PathReleases: got status %v, want status 200", code)
		}

		lines := map[string]string{}
		for _, m := range report.Machines {
			lines[m.ID] = fmt.Sprint(m.HasReleases)
			for _, o := range m.Orders {
				lines[m.ID] += " " + o.ID + " " + o.State
			}
		}

		if got := fmt.Sprintf("%v; %s; %s", report.Latest, lines[w.id], lines[w.mine]); got != want {
			t.Errorf("%s gets %q, want %q", who, got, want)
		}
	}

	expect("token:read", "[]; []; []")

	publish("token:order", "v1", now, w.id, w.mine)
	expect("member", "[till=v1]; [] till-v1 waiting; [] till-v1 waiting")
	body := fmt.Sprintf(`{"releases":[{"name":"till","version":"v1","number":%d},{"name":"No name","version":"v1","number":1}]}`, now.UnixMilli())
	w.checkIn(w.id, w.key, "instance=a; seq=1", body)
	expect("owner", "[till=v1]; [till=v1]; [] till-v1 waiting")

	publish("member", "v2", now.Add(time.Minute), w.id)
	expect("owner", "[till=v1]; [till=v1]; [] till-v1 waiting")
	expect("member", "[till=v1]; [till=v1] till-v2 waiting; [] till-v1 waiting")

	if code := publish("owner", "v3", now.Add(wire.MaxOrderClockAhead+time.Second), w.id); code != http.StatusBadRequest {
		t.Errorf("a version from the future gets the status %d", code)
	}
}

// BenchmarkReleaseReport measures GET /v1/releases for ten releases, from the request to the decoded answer, without a
// network. The machines either have all releases, or wait for all of them.
func BenchmarkReleaseReport(b *testing.B) {
	clock := func() time.Time { return storetest.Base }
	stores := map[string]func(*testing.B) (storetest.Importer, error){
		"file": func(b *testing.B) (storetest.Importer, error) {
			return bolt.Open(filepath.Join(b.TempDir(), "plane.db"), bolt.Options{Create: true, Now: clock})
		},
		"postgres": func(b *testing.B) (storetest.Importer, error) {
			return postgres.Open(b.Context(), secret.FromString(pgtest.NewDatabase(b).DSN()), postgres.Options{CreateIfEmpty: true, Now: clock})
		},
	}

	for _, kind := range []string{"file", "postgres"} {
		for _, machines := range []int{1000, 2000} {
			b.Run(fmt.Sprint(kind, "/", machines), func(b *testing.B) {
				s, err := stores[kind](b)
				must(b, err)
				defer s.Close()
				benchmarkReleaseReport(b, s, machines)
			})
		}
	}
}

func benchmarkReleaseReport(b *testing.B, s storetest.Importer, machines int) {
	const releases = 10
	ctx, now := b.Context(), storetest.Base
	boxes := storetest.ManyBoxes(b, s, machines)
	token := secret.New("ft_")
	must(b, s.CreateToken(ctx, store.Token{Name: "read", Owner: storetest.Owner.Person, Scopes: []string{wire.ScopeRead}, CreatedAt: now,
		ExpiresAt: now.Add(time.Hour)}, token.Digest(), storetest.Owner))
	handler := New(Config{Store: s, URL: "https://plane.example", CheckInPolicy: machine.Policy{ConfiguredInterval: 30 * time.Second}, Log: hclog.NewNullLogger(),
		Now: func() time.Time { return now }, MachineCA: anAuthority(b)}).Handler()

	measure := func(name string, has, orders int) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				request, answer := httptest.NewRequest("GET", wire.PathReleases, nil), httptest.NewRecorder()
				request.Header.Set("Authorization", "Bearer "+token.Reveal())
				handler.ServeHTTP(answer, request)
				var report wire.ReleaseReport
				must(b, json.Unmarshal(answer.Body.Bytes(), &report))
				if m := report.Machines; len(m) != machines || len(m[0].HasReleases) != has || len(m[0].Orders) != orders {
					b.Fatalf("the answer is %.500s", answer.Body)
				}
				b.ReportMetric(float64(answer.Body.Len())/(1<<20), "MiB")
			}
		})
	}

	var versions []wire.MachineRelease
	for i := range releases {
		versions = append(versions, wire.MachineRelease{Name: fmt.Sprint("app", i), Version: "v1", Number: now.UnixMilli()})
	}
	var ids []string
	for _, box := range boxes {
		ids = append(ids, box.ID)
		_, err := s.CheckIn(ctx, store.CheckIn{Machine: box.ID, DecodeBody: func() (*wire.CheckBody, error) { return &wire.CheckBody{Releases: versions}, nil },
			Presented: box.Request().Presented, Header: wire.CheckInHeader{AgentRunID: "i", Seq: 1}, BodyDigest: [16]byte{1}, At: now})
		must(b, err)
	}
	measure("current", releases, 0)

	for _, v := range versions {
		next := wire.ReleaseMark{Name: v.Name, Version: "v2", Number: v.Number + 1}
		for part := range slices.Chunk(ids, wire.MaxOrdersPerRequest) {
			_, err := s.SubmitBatch(ctx, versionBatch(next, now, part...), storetest.Owner, now)
			must(b, err)
		}
	}
	measure("waiting", releases, releases)
}
