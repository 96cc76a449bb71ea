# Generates the Go code next to the .proto files. generate.sh runs it.
version: v2
managed:
  enabled: false
plugins:
  - local: ["go", "tool", "-modfile=tools.mod", "protoc-gen-go"]
    out: .
    opt: paths=source_relative
  - local: ["go", "tool", "-modfile=tools.mod", "protoc-gen-go-grpc"]
    out: .
    opt: paths=source_relative
