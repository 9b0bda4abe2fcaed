module seat-sale-shop

go 1.27

require (
	github.com/lib/pq v1.12.3
	github.com/mattn/go-sqlite3 v1.14.58
	github.com/ticketing-lock/ticketing/bindings/go v0.0.0
)

replace github.com/ticketing-lock/ticketing/bindings/go => ../../../../bindings/go
