//go:build onmachine

package planeclient

import "encoding/json"

// agentd reads no lists, so it does not link the faster decoder.
func unmarshalRow(text []byte, v any) error { return json.Unmarshal(text, v) }
