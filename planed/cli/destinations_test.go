//go:build integration

package cli_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/destination"
)

const failingCheckIn = `{"level":2,"version":"1.0.0","os":"linux","arch":"amd64","lifecycle":{"state":"running","reason":null},
"readiness":{"blockers":[{"code":"health_failing","severity":"warn","detail":"the health check till fails"}]}}`

// webhooks serves the webhooks of customers. That of c0 hangs until the test ends, and that of c1 fails.
type webhooks struct {
	mu             sync.Mutex
	machinesByPath map[string][]string
}

func serveWebhooks(t *testing.T, customers int) (_ *webhooks, destinationsFile string) {
	hooks := &webhooks{machinesByPath: map[string][]string{}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var doc wire.ScopedNotification
		err := json.NewDecoder(r.Body).Decode(&doc)
		switch {
		case r.URL.Path == "/hunter2/c0":
			<-t.Context().Done()
		case r.URL.Path == "/hunter2/c1", err != nil, doc.Machine == nil:
			w.WriteHeader(http.StatusInternalServerError)
		default:
			hooks.mu.Lock()
			defer hooks.mu.Unlock()
			hooks.machinesByPath[r.URL.Path] = append(hooks.machinesByPath[r.URL.Path], doc.Machine.Name)
		}
	}))
	t.Cleanup(server.Close)

	var all []destination.Destination
	for i := range customers {
		customer := fmt.Sprint("c", i)
		all = append(all, destination.Destination{
			Labels:  wire.Selector{{Key: "customer", Value: customer}},
			Webhook: secret.FromString(server.URL + "/hunter2/" + customer),
		})
	}

	text, err := destination.Encode(all)
	succeed(t, err)
	destinationsFile = filepath.Join(t.TempDir(), "destinations.json")
	succeed(t, os.WriteFile(destinationsFile, text, 0o600))
	return hooks, destinationsFile
}

func TestHundredCustomersGetOwnAlerts(t *testing.T) { // R65
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}

	for _, store := range []string{"bolt", "postgres"} {
		t.Run(store, func(t *testing.T) {
			const customers = 100
			hooks, file := serveWebhooks(t, customers)
			p := newPlane(t, "--notify-destinations", file, "--test-floor", "5s", "--test-silence", "1h")
			if store == "postgres" {
				p.migrate("--from", p.dsnFile(pgtest.NewDatabase(t).DSN()))
			}

			owner := p.owner()
			for i := range customers {
				b := p.newBox()
				admitted, err := owner.Admit(t.Context(), wire.AdmitRequest{
					InstallationDigest: b.installation.Digest().Hex(), CredentialDigest: b.secret.Digest().Hex(),
					MachineName: fmt.Sprint("till", i), Labels: map[string]string{"customer": fmt.Sprint("c", i)},
				})
				succeed(t, err)
				b.id = admitted.Machine
				b.mustCheckIn(failingCheckIn)
			}

			p.until("every working webhook is told, and the broken one is a problem", func() bool {
				overview, _ := owner.Overview(t.Context())
				hooks.mu.Lock()
				defer hooks.mu.Unlock()
				return len(hooks.machinesByPath) == customers-2 && slices.Contains(overview.FailingDestinations, "customer=c1")
			})

			status := wantExit(t, 0, "", "status", "--data", p.dir) // it also looks for hunter2
			if strings.Count(status, ": webhook") != customers || !strings.Contains(status, "the last delivery failed") {
				t.Errorf("the status does not list every destination and the failure:\n%s", status)
			}

			hooks.mu.Lock()
			defer hooks.mu.Unlock()
			for path, got := range hooks.machinesByPath {
				if want := "till" + strings.TrimPrefix(path, "/hunter2/c"); !slices.Equal(got, []string{want}) {
					t.Errorf("%s was told of %q, want only %s", path, got, want)
				}
			}
		})
	}
}

func TestSetupRefusesAmbiguousDestination(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		want string
		args []string
	}{
		{"--webhook-file can be given only once", []string{"--webhook-file", "a", "--webhook-file", "b"}},
		{"--mail-to can be given only once", []string{"--mail-to", "a@example.com", "--mail-to", "b@example.com"}},
		{"--for can be given only once", []string{"--for", "a=b", "--for", "c=d", "--no-notify"}},
		{"--for: the selector is empty", []string{"--for", "", "--no-notify"}},
		{"--for requires", []string{"--for", "a=b"}},
	} {
		// The URL is invalid, so that a missing check cannot set up this host.
		wantExit(t, 2, test.want, append([]string{"setup", "--url", "invalid:"}, test.args...)...)
	}
}
