package agentclient

import (
	"errors"

	"fleet.example/fleet/core/client/compat"
	"fleet.example/fleet/core/fault/tooold"
)

// explainIfTooOld replaces an agent's refusal that ends with `unknown` by an error that names the feature. It returns
// other errors unchanged.
func explainIfTooOld(err error, unknown compat.RefusalSuffix, feature string) error {
	refused := new(Error)
	if !errors.As(err, &refused) || !unknown.Matches(refused.Detail.Message) {
		return err
	}
	return tooold.Agent("", "for "+feature)
}
