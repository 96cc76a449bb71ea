//go:build onmachine

package planeclient

import "encoding/json"

// agentd reads no lists, so it does not link the faster decoder.
type (
	jsonDecoder = json.Decoder
	jsonDelim   = json.Delim
)

var newJSONDecoder = json.NewDecoder
