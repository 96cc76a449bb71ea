package hostshell

import (
	"errors"
	"testing"

	"fleet.example/fleet/plugins/sdk"
)

func TestUnconfirmedHostRunsOnlyDeclaredProbes(t *testing.T) { // R2
	h := NewPluginHost(Local{}, new(Facts))
	h.AllowsCommand = func(argv []string) bool { return argv[0] == "true" }
	for name, c := range map[string]sdk.Command{
		"declared":   {Argv: []string{"true"}},
		"undeclared": {Argv: []string{"false"}},
		"as root":    {Argv: []string{"true"}, AsRoot: true},
		"with input": {Argv: []string{"true"}, Stdin: []byte("x")},
	} {
		if _, err := h.Run(t.Context(), c); errors.Is(err, sdk.ErrDenied) == (name == "declared") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
