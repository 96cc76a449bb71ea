package cli

import _ "embed"

// examples has the examples in the help of every command. See command.App.Examples for the format.
//
//go:embed examples.txt
var examples string
