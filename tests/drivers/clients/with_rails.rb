# ActiveRecord migrates, dumps its schema, works, and migrates back. The database comes from PGHOST and its like.

require "active_record"
require "tmpdir"

ActiveRecord::Base.establish_connection(adapter: "postgresql", database: ENV["PGDATABASE"])
ActiveRecord::Migration.verbose = false

MIGRATIONS = {
  "create_shop" => <<~RUBY,
    create_table :members, comment: "People" do |t|
      t.string :name, null: false, limit: 40, index: { unique: true }
      t.string :state, default: "it's open", comment: "Any text"
      t.integer :level, limit: 2, default: -1
      t.float :score, default: 0.5
      t.jsonb :extra, default: { "a" => 1 }
      t.text :tags, array: true, default: []
      t.binary :photo
      t.uuid :token
      t.date :born, default: "2000-02-29"
      t.timestamps
    end
    create_table :fees do |t|
      t.references :member, null: false, foreign_key: { on_delete: :cascade }
      t.decimal :amount, precision: 12, scale: 2, default: 0
      t.boolean :due, default: true
      t.integer :lock_version, default: 0, null: false
      t.check_constraint "amount >= 0", name: "positive"
    end
    create_join_table :fees, :members
  RUBY
  "change_shop" => <<~RUBY
    add_column :fees, :period, :interval, default: "P1M"
    add_column :members, :address, :inet
    add_column :members, :wakes, :time
    add_column :members, :seen, :datetime, default: -> { "CURRENT_TIMESTAMP" }
    add_index :fees, %i[due amount], order: { amount: :desc }
    rename_column :members, :level, :rank
    change_column_default :members, :score, from: 0.5, to: 1.5
    change_column_null :fees, :amount, false, 0
    rename_table :fees, :charges
  RUBY
}.freeze

class Member < ActiveRecord::Base
  has_many :charges
  validates :name, uniqueness: { case_sensitive: false }
end

class Charge < ActiveRecord::Base
  belongs_to :member, touch: true
  attribute :period, :interval
end

# The text of schema.rb, without comments and without PostgreSQL's extension plpgsql.
def schema
  dumped = ActiveRecord::SchemaDumper.dump(ActiveRecord::Base.connection, StringIO.new).string
  dumped.lines.grep_v(/enable_extension|^\s*(#|$)/).join
end

def show_error
  yield
rescue ActiveRecord::ActiveRecordError => e
  p e.class
end

def work
  p Member.new.attributes, Charge.new.attributes
  zoe = Member.create!(name: "Zoë", tags: %w[a b], photo: "\x00\xff".b, address: "192.0.2.1", wakes: "06:30")
  p Member.new(name: "zoë").valid?
  zoe.charges.create!(due: nil, period: 1.year + 2.days + 3.5.seconds)
  zoe.charges.create!(amount: "9.99").toggle!(:due)
  show_error { zoe.charges.create!(amount: -1) }
  show_error { Member.new(name: "Zoë").save!(validate: false) }
  zoe.with_lock do
    zoe.increment!(:rank)
    show_error { Member.transaction(requires_new: true) { Charge.new(member_id: 99).save! } }
  end
  stale = Charge.first
  Charge.first.update!(amount: 1)
  show_error { stale.update!(amount: 2) }
  Member.upsert_all([{ name: "Zoë", score: 2, created_at: Time.at(0), updated_at: Time.at(0) }], unique_by: :name)
  p zoe.reload.attributes.except("seen"), Charge.order(:id).map(&:attributes)
  p Member.eager_load(:charges).where(charges: { due: false }).limit(1).map(&:name), Charge.group(:due).order(:due).sum(:amount)
  Member.connection.reset_pk_sequence!("charges")
  Member.connection.reset!
  p Charge.order(:id).pluck(:period), zoe.destroy.destroyed?, Charge.count
end

Dir.mktmpdir do |folder|
  MIGRATIONS.each.with_index(1) do |(name, body), number|
    File.write("#{folder}/#{number}_#{name}.rb", "class #{name.camelize} < ActiveRecord::Migration[6.1]\ndef change\n#{body}end\nend")
  end
  migrations = ActiveRecord::MigrationContext.new(folder, ActiveRecord::SchemaMigration)
  migrations.migrate(1)
  ActiveRecord::Base.connection.execute("INSERT INTO members (name, created_at, updated_at) VALUES ('Max', now(), now())")
  ActiveRecord::Base.connection.execute("INSERT INTO fees (member_id) VALUES (1)")
  migrations.migrate
  puts dumped = schema
  work
  migrations.rollback
  puts schema
  migrations.rollback
  p ActiveRecord::Base.connection.tables.sort
  File.write("#{folder}/schema.rb", dumped)
  2.times { load "#{folder}/schema.rb" }
  puts schema
end
