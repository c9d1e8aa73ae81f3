package main

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"time"

	"github.com/jackc/pgconn"
	"github.com/jackc/pgtype"
	"github.com/jackc/pgx/v4"
)

var ctx = context.Background()

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func transfer(connection *pgx.Conn, id, source, target int, amount string) {
	booked := time.Date(2026, 3, 29, 3, 30, 0, 123456000, time.FixedZone("", 7200))
	due := time.Date(2026, 4, 1, 0, 0, 0, 0, time.UTC)
	err := connection.BeginFunc(ctx, func(tx pgx.Tx) error {
		batch := &pgx.Batch{}
		batch.Queue("INSERT INTO transfers VALUES ($1, $2, $3, $4, $5, $6)", id, source, target, amount, booked, due)
		batch.Queue("UPDATE accounts SET balance = balance - $1 WHERE id = $2", amount, source)
		batch.Queue("UPDATE accounts SET balance = balance + $1 WHERE id = $2", amount, target)
		return tx.SendBatch(ctx, batch).Close()
	})
	var refusal *pgconn.PgError
	if errors.As(err, &refusal) {
		fmt.Println(refusal.Code)
	} else {
		must(err)
	}
}

func main() {
	connection, err := pgx.Connect(ctx, "")
	must(err)
	for id := 1; id <= 7; id++ {
		transfer(connection, id, 1, 2, "0.10")
	}
	transfer(connection, 8, 2, 1, "1")
	transfer(connection, 7, 1, 2, "1")

	var id int
	var owner string
	var amount pgtype.Numeric
	exact := func() string {
		cents := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(amount.Exp)+2), nil)
		return new(big.Rat).SetFrac(cents.Mul(cents, amount.Int), big.NewInt(100)).FloatString(2)
	}
	accounts := "SELECT id, owner, balance FROM accounts ORDER BY id"
	_, err = connection.QueryFunc(ctx, accounts, nil, []any{&id, &owner, &amount}, func(pgx.QueryFuncRow) error {
		fmt.Printf("%d|%s|%s\n", id, owner, exact())
		return nil
	})
	must(err)
	var booked, due time.Time
	row := connection.QueryRow(ctx, "SELECT amount, booked, due FROM transfers WHERE id = $1", 7)
	must(row.Scan(&amount, &booked, &due))
	fmt.Printf("%s|%s|%s\n", exact(), booked.UTC().Format("2006-01-02 15:04:05.000000-07"), due.Format("2006-01-02"))
}
