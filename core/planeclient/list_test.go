package planeclient

import (
	"fmt"
	"net/http"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/wire"
)

func TestPagesMustMakeProgress(t *testing.T) {
	for _, next := range []string{"web/" + oneID, "nonsense"} {
		c := &Client{url: "https://plane", http: &http.Client{Transport: answering(fmt.Sprintf(`{"schema":%q,"paged":true,"machines":[],"next":%q}`, wire.SchemaMachines, next))}}
		if _, err := c.Machines(t.Context(), wire.MachineFilter{}); err == nil || fault.Of(err).Code != "not_a_plane" {
			t.Errorf("%s: %v", next, err)
		}
	}
}

func TestResolveRefusesAnotherMachine(t *testing.T) {
	for word, ok := range map[string]bool{"web": true, oneID: true, "db": false, otherID: false} {
		doc := fmt.Sprintf(`{"schema":%q,"found":[{"word":%q,"machine":{"id":%q,"name":"web"}}]}`, wire.SchemaResolved, word, oneID)
		c := &Client{url: "https://plane", http: &http.Client{Transport: answering(doc)}}
		if _, err := c.Resolve(t.Context(), []string{word}); (err == nil) != ok {
			t.Errorf("%s: %v", word, err)
		}
	}
}
