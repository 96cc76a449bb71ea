package machine

import "fleet.example/fleet/core/protocol/wire"

// sanitizePlugins returns the reported plugins that are safe to store.
func sanitizePlugins(reported []wire.MachinePlugin) (kept []wire.MachinePlugin) {
	for _, p := range reported {
		if len(kept) == wire.MaxPlugins || !p.Valid() || SanitizeShortText(p.Name) != p.Name {
			continue
		}
		if SanitizeShortText(p.Version) != p.Version { // fleet compares versions, so an altered version is worse than none
			p.Version = ""
		}
		kept = append(kept, p)
	}
	return kept
}
