package planeclient

import (
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestCommandsShareConnectionsButNotTokens(t *testing.T) {
	var mu sync.Mutex
	var from, tokens []string
	url, authority := fakePlane(t, func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		from, tokens = append(from, r.RemoteAddr), append(tokens, r.Header.Get("Authorization"))
		if len(from) == 2 {
			w.Header().Set("Connection", "close") // the third request needs a new connection
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(wire.Version{Schema: wire.SchemaVersion, Version: "1"})
	})

	var kept TransportPool
	ask := func(roots, token string) error {
		c, err := New(Options{URL: url, RootsPEM: roots, Token: secret.FromString(token), PoolContext: kept.NewContext(t.Context())})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, err = c.Version(t.Context())
		return err
	}

	for _, token := range []string{"one", "two", "three"} {
		if err := ask(pemOf(authority.Root), token); err != nil {
			t.Fatal(err)
		}
	}

	if from[0] != from[1] || from[2] == from[1] || !slices.Equal(tokens, []string{"Bearer one", "Bearer two", "Bearer three"}) {
		t.Errorf("requests: got from %q, tokens %q; want the first two on one connection, each with its own token", from, tokens)
	}
	if ask(SystemRoots, "four") == nil {
		t.Error("a connection was used that other root certificates have verified")
	}
}

// A long list uses chunked encoding, and the final empty chunk can arrive after the end of the JSON document. The
// client must still reuse the connection.
func TestConnectionStaysOpenAfterList(t *testing.T) {
	from, read := make(chan string, 2), make(chan struct{}, 2)
	url, authority := fakePlane(t, func(w http.ResponseWriter, r *http.Request) {
		from <- r.RemoteAddr
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(wire.Machines{Schema: wire.SchemaMachines, Machines: []wire.Machine{{ID: "m_" + strings.Repeat("a", 26)}}})
		w.(http.Flusher).Flush()
		select {
		case <-read:
		case <-r.Context().Done():
		}
	})

	c, err := New(Options{URL: url, RootsPEM: pemOf(authority.Root)})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	for range 2 {
		if err := c.fetchRows(t.Context(), wire.PathMachines, "machines", new(wire.Machines), func(wire.Machine, int) error {
			read <- struct{}{}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}

	if first, second := <-from, <-from; first != second {
		t.Errorf("the lists came over two connections: %s and %s", first, second)
	}
}

func TestOldPlanesMakeRoomForNewOnes(t *testing.T) {
	var kept TransportPool
	ctx, create := kept.NewContext(t.Context()), func() *http.Transport { return &http.Transport{} }
	for i := range 3 * maxPooledPlanes {
		first, _ := pooledTransport(ctx, strconv.Itoa(i), "", create)
		if second, _ := pooledTransport(ctx, strconv.Itoa(i), "", create); first != second || len(kept.transports) > maxPooledPlanes {
			t.Fatalf("plane %d: shared: %v; %d planes are kept", i, first == second, len(kept.transports))
		}
	}
}

func TestSilentSharedConnectionIsReplaced(t *testing.T) {
	var used sync.Map
	url, authority := fakePlane(t, func(w http.ResponseWriter, r *http.Request) {
		if _, before := used.LoadOrStore(r.RemoteAddr, true); before {
			<-r.Context().Done() // each connection answers only once
			return
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(wire.Version{Schema: wire.SchemaVersion, Version: "1"})
	})

	var kept TransportPool
	c, err := New(Options{URL: url, RootsPEM: pemOf(authority.Root), PoolContext: kept.NewContext(t.Context())})
	if err != nil {
		t.Fatal(err)
	}

	for range 2 {
		if _, err := c.Version(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}
