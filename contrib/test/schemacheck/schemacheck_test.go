package schemacheck

import "testing"

func TestOutput(t *testing.T) {
	const machine = `"machine":"m","name":"n","machine_id":"m","machine_name":"n"`
	const result = `{` + machine + `,"ok":true,"exit":0,"error":null`
	for _, test := range []struct {
		name, line string
		isValid    bool
	}{
		{"summary", `{"schema":"fleet.summary/v1","ok":1,"failed":0}`, true},
		{"wrong type", `{"schema":"fleet.summary/v1","ok":true,"failed":0}`, false},
		{"unknown field", `{"schema":"fleet.summary/v1","ok":1,"failed":0,"new":1}`, false},
		{"output line", `{` + machine + `,"stream":"stdout","data":"x"}`, true},
		{"value of a later version", `{` + machine + `,"stream":"new","data":"x"}`, true},
		{"output line with a number", `{` + machine + `,"stream":"stdout","data":1}`, false},
		{"result", result + `}`, true},
		{"invalid nested document", result + `,"document":{"schema":"fleet.machine/v1"}}`, false},
		{"unlisted nested document", result + `,"document":{"schema":"fleet.done/v1","command":"x"}}`, false},
		{"list item", `{"name":"x","made_at":"2026-01-02T03:04:05.000Z","by":"dana","retired":false}`, true},
		{"unknown line", `{"what":1}`, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			if err := Output([]string{"--jsonl"}, test.line+"\n"); (err == nil) != test.isValid {
				t.Errorf("Output(%s) = %v, want valid: %v", test.line, err, test.isValid)
			}
		})
	}
}
