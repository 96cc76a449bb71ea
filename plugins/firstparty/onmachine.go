//go:build onmachine

package firstparty

import "fleet.example/fleet/plugins/sdk"

func transportPlugins(string) []sdk.Plugin { return nil }
