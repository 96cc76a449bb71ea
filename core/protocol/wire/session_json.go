package wire

import (
	"encoding/json"
	"maps"
	"unicode/utf8"
)

// sessionRequestJSON is the JSON form of a SessionRequest. Arguments and environment variables can contain any bytes,
// such as a Latin-1 file name, but JSON strings must be UTF-8. Values that are not UTF-8 are therefore sent in
// base64. So are long values, because JSON escaping can make them six times larger.
type sessionRequestJSON struct {
	plainSessionRequest
	ArgvB64 [][]byte          `json:"argv_b64,omitempty"` // all arguments, instead of argv
	EnvB64  map[string][]byte `json:"env_b64,omitempty"`  // the variables that are too long or not UTF-8; env has all others
}

// maxPlainBytes is the length, in bytes, above which base64 is used. It applies to all arguments together, and to the
// value of each variable separately.
const maxPlainBytes = 32 << 10

type plainSessionRequest SessionRequest

// MarshalJSON writes arguments and variables that are long or not UTF-8 in base64.
func (r SessionRequest) MarshalJSON() ([]byte, error) {
	x := sessionRequestJSON{plainSessionRequest: plainSessionRequest(r)}
	size := 0
	for _, a := range r.Argv {
		if size += len(a); size > maxPlainBytes || !utf8.ValidString(a) {
			x.Argv, x.ArgvB64 = nil, toByteSlices(r.Argv)
			break
		}
	}

	for k, v := range r.Env {
		if len(v) <= maxPlainBytes && utf8.ValidString(v) {
			continue
		}
		if x.EnvB64 == nil {
			x.EnvB64, x.Env = map[string][]byte{}, map[string]string{}
			maps.Copy(x.Env, r.Env)
		}
		x.EnvB64[k] = []byte(v)
		delete(x.Env, k)
	}

	return json.Marshal(x)
}

// UnmarshalJSON reads what MarshalJSON writes.
func (r *SessionRequest) UnmarshalJSON(b []byte) error {
	x := sessionRequestJSON{plainSessionRequest: plainSessionRequest(*r)}
	if err := json.Unmarshal(b, &x); err != nil {
		return err
	}

	if len(x.ArgvB64) > 0 {
		x.Argv = make([]string, len(x.ArgvB64))
		for i, a := range x.ArgvB64 {
			x.Argv[i] = string(a)
		}
	}

	for k, v := range x.EnvB64 {
		if x.Env == nil {
			x.Env = map[string]string{}
		}
		x.Env[k] = string(v)
	}

	*r = SessionRequest(x.plainSessionRequest)
	return nil
}

func toByteSlices(words []string) [][]byte {
	b := make([][]byte, len(words))
	for i, w := range words {
		b[i] = []byte(w)
	}
	return b
}
