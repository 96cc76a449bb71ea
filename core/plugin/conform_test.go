package plugin

import (
	"context"
	"testing"

	"fleet.example/fleet/plugins/sdk"
)

// limited is a service manager with one scope.
type limited struct {
	sdk.ServiceManager
	scope sdk.Scope
}

func (l limited) Render(_ context.Context, _ sdk.Facts, s sdk.Spec) (sdk.Rendered, error) {
	if s.Scope != l.scope {
		return sdk.Rendered{}, sdk.ErrUnsupported
	}
	return sdk.Rendered{}, nil
}

func TestExampleServiceHasScopeThatPluginSupports(t *testing.T) {
	for _, scope := range []sdk.Scope{sdk.ScopeUser, sdk.ScopeSystem} {
		if got := exampleServiceSpec(t.Context(), limited{scope: scope}, sdk.Facts{User: "dana"}).Scope; got != scope {
			t.Errorf("scope %s, want %s", got, scope)
		}
	}
}
