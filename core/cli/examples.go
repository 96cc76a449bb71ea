package cli

import _ "embed"

// examples holds the examples for each command's help text. See command.App.Examples for the format.
//
//go:embed examples.txt
var examples string
