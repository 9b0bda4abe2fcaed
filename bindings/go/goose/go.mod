module github.com/ticketing-lock/ticketing/bindings/go/goose

go 1.27

require (
	github.com/mattn/go-sqlite3 v1.14.58
	github.com/pressly/goose/v3 v3.30.2
	github.com/ticketing-lock/ticketing/bindings/go v0.10.0
)

require (
	github.com/mfridman/interpolate v0.2.0 // indirect
	github.com/stretchr/testify v1.12.1 // indirect
	go.uber.org/multierr v1.11.0 // indirect
	go.yaml.in/yaml/v3 v3.0.6 // indirect
	golang.org/x/sync v0.25.0 // indirect
)

replace github.com/ticketing-lock/ticketing/bindings/go => ../
