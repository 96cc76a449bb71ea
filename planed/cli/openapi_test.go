//go:build integration

package cli_test

import (
	"testing"

	"fleet.example/fleet/planed/api"
)

func TestOpenAPINeedsNoDataDirectory(t *testing.T) {
	t.Parallel()
	if out, problem, exit := planed(t, "openapi"); exit != 0 || out != api.OpenAPI {
		t.Errorf("exit %d: %.200s%s", exit, out, problem)
	}
}
