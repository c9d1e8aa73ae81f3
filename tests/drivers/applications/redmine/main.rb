# Debian's Redmine with default settings: migrate, load the default data, and work through its controllers.
# The database comes from PGHOST and its like. The program prints what it sees.
# With the argument `users`, eight users work at once, and the last line counts their requests by outcome.

require "benchmark"
require "fileutils"
require "json"

# A copy has its own configuration, logs and files.
FileUtils.cp_r("/usr/share/redmine", "redmine")
Dir.chdir("redmine")
FileUtils.rm(%w[instances Gemfile.lock])
FileUtils.mkdir_p(%w[config files log tmp].map { |each| "instances/default/#{each}" })
File.write("instances/default/config/database.yml", "production: {adapter: postgresql, database: #{ENV['PGDATABASE']}}")
File.write("instances/default/config/secret_key.txt", "only for this test")
File.write("Gemfile.local", 'gem "pg"')
require "./config/application"

PASSWORD = "a long word of 2 parts"
USERS = 8
ROUNDS = 6

# A user's browser, which follows no redirects.
class Browser
  def initialize(login, password = PASSWORD)
    @session = ActionDispatch::Integration::Session.new(Rails.application)
    submit(:post, "/login", username: login, password: password)
  end

  def request(verb, path, fields, wanted)
    @session.process(verb, path, params: fields)
    error = @session.request.env["action_dispatch.exception"]
    raise error if error
    return @session.response if wanted.include?(@session.status)

    body = Nokogiri::HTML(@session.response.body)
    raise "edit conflict" if body.at_css("div.conflict")

    raise "#{verb} #{path}: #{@session.status} #{body.css('#errorExplanation').text}"
  end

  def page(path, **fields) = Nokogiri::HTML(request(:get, path, fields, [200]).body)

  def submit(verb, path, **fields) = request(verb, path, fields, [302]).location

  def show(path, selector, **fields)
    found = page(path, **fields).css(selector).map { |each| each.text.squish }
    raise "#{path} has no #{selector}" if found.empty?

    puts "#{path} #{found}"
  end

  def show_refusal(path, **fields)
    puts Nokogiri::HTML(request(:post, path, fields, [200]).body).css("#errorExplanation").text.squish
  end

  def add_issue(subject, project = "shop", **fields)
    submit(:post, "/projects/#{project}/issues", issue: { tracker_id: 1, subject: subject, **fields })[/\d+$/]
  end

  def edit_issue(id, **fields) = submit(:patch, "/issues/#{id}", issue: fields)

  def log_time(id, hours)
    entry = { issue_id: id, hours: hours, spent_on: "2026-03-29", activity_id: TimeEntryActivity.first.id }
    submit(:post, "/time_entries", time_entry: entry)
  end

  def write_wiki(title, text) = submit(:put, "/projects/shop/wiki/#{title}", content: { text: text })
end

# Starts a process that prints the result of the block, and returns its pipe.
def in_process
  IO.popen("-") || begin
    puts yield
    $stdout.flush
    exit!(0)
  end
end

# Each task has its own process, because models remember the columns of earlier migrations. Returns its seconds.
def rake(task)
  pipe = in_process do
    ENV.update("SCHEMA" => "schema.rb", "REDMINE_LANG" => "en", "VERBOSE" => "false")
    Rails.application.load_tasks
    Rake::Task["environment"].invoke
    Benchmark.realtime { Rake::Task[task].invoke }
  end
  Float(pipe.readlines.last)
end

def user_fields(login, mail = "#{login}@example.com")
  { login: login, firstname: login.capitalize, lastname: "Doe", mail: mail, password: PASSWORD }
end

def set_up(logins)
  rake("redmine:load_default_data")
  Rails.application.initialize!
  ActionController::Base.allow_forgery_protection = false
  admin = Browser.new("admin", "admin")
  admin.submit(:post, "/my/password", password: "admin", new_password: PASSWORD, new_password_confirmation: PASSWORD)
  admin.submit(:post, "/projects", project: { name: "Shop", identifier: "shop" })
  logins.each { |each| admin.submit(:post, "/users", user: user_fields(each)) }
  members = { user_ids: User.where(login: logins).order(:id).ids, role_ids: [Role.givable.first.id] }
  admin.submit(:post, "/projects/shop/memberships", membership: members)
  admin
end

def administer(admin)
  admin.show_refusal("/users", user: user_fields("ZOE", "Zoe@Example.com"))
  admin.submit(:post, "/projects", project: { name: "Till", identifier: "till", parent_id: 1, inherit_members: 1 })
  admin.submit(:post, "/groups", group: { name: "Clerks" })
  admin.submit(:post, "/groups/#{Group.givable.first.id}/users", user_ids: [User.find_by_login("max").id])
  field = { name: "Cost", field_format: "float", is_for_all: 1, is_filter: 1, tracker_ids: [1] }
  admin.submit(:post, "/custom_fields", type: "IssueCustomField", custom_field: field)
  admin.submit(:post, "/settings/edit", settings: { app_title: "Zoë's tracker" })
  admin.submit(:post, "/projects/shop/versions", version: { name: "1.0", effective_date: "2036-04-01" })
  admin.submit(:post, "/projects/shop/issue_categories", issue_category: { name: "Prices" })
  admin.show("/users", "td.username", name: "DOE")
  admin.show("/projects", "a.project")
end

def track(zoe, max)
  dates = { start_date: "2026-03-02", due_date: "2026-03-06" }
  first = zoe.add_issue("Tea costs too much", **dates, fixed_version_id: 1, category_id: 1, custom_field_values: { 1 => "4.5" })
  child = zoe.add_issue("Ask the grower", **dates, parent_issue_id: first, estimated_hours: 2.5, watcher_user_ids: [User.find_by_login("max").id])
  later = max.add_issue("Print 100% new 'tea' labels", **dates, assigned_to_id: User.find_by_login("zoe").id)
  max.add_issue("The drawer sticks", "till", **dates, is_private: 1)
  zoe.submit(:post, "/issues/#{child}/relations", relation: { issue_to_id: later, relation_type: "precedes", delay: 1 })
  max.edit_issue(child, notes: "She asks for less.", done_ratio: 50, status_id: 2)
  zoe.edit_issue(first, subject: "Green tea costs too much", notes: "Only the green one.")
  zoe.edit_issue(first, subject: "Sencha costs too much", custom_field_values: { 1 => "5.25" })
  zoe.submit(:post, "/issues/bulk_update", ids: [child, later], issue: { priority_id: IssuePriority.last.id })
  [[zoe, first, "1.5"], [max, child, "0:20"], [max, later, "3"]].each { |who, *entry| who.log_time(*entry) }
  max.submit(:patch, "/time_entries/3", time_entry: { hours: "2.75", comments: "Labels" })
  zoe.write_wiki("Wiki", "h1. Teas\n\nSee [[Prices]].")
  ["Sencha: 4.50", "Sencha: 5.25"].each { |each| max.write_wiki("Prices", each) }
  zoe.submit(:post, "/projects/shop/wiki/Prices/rename", wiki_page: { title: "Price list", redirect_existing_links: 1 })
  zoe.submit(:post, "/projects/shop/news", news: { title: "New tea", description: "It has come." })
  zoe.submit(:post, "/projects/shop/queries", query: { name: "Mine" }, f: ["author_id"], op: { author_id: "=" }, v: { author_id: ["me"] })
end

def read(zoe)
  columns = %w[subject status priority assigned_to start_date done_ratio spent_hours total_spent_hours last_notes cf_1]
  zoe.show("/projects/shop/issues", "tr.issue, .query-totals", set_filter: 1, c: columns, t: %w[cf_1 spent_hours], sort: "cf_1:desc,id")
  zoe.show("/issues", "tr.group, td.subject", set_filter: 1, group_by: "priority", subject: "~COST")
  zoe.show("/issues", "td.subject", set_filter: 1, cf_1: ">=5", created_on: ">t-3")
  zoe.show("/projects/shop/issues", "td.subject", query_id: Query.last.id)
  zoe.show("/issues/1", ".journal .wiki, #issue_tree .subject")
  puts zoe.page("/issues/1").css(".journal .details li").map(&:text).sort # Redmine reads them without ORDER BY.
  zoe.show("/projects/shop/issues/report", "table.list tr")
  zoe.show("/projects/shop/issues/gantt", ".issue-subject", year: 2026, month: 3)
  zoe.show("/projects/shop/issues/calendar", "div.issue > a", year: 2026, month: 3)
  zoe.show("/projects/shop/roadmap", ".progress-info, td.subject")
  zoe.show("/projects/shop/time_entries", "td.hours")
  zoe.show("/projects/shop/time_entries/report", "#time-report tr", criteria: %w[user issue], columns: "month")
  zoe.show("/projects/shop/wiki/Price_list/diff", ".text-diff", version: 2)
  zoe.show("/search", "#search-results-counts li", q: "TEA")
  zoe.show("/projects/shop", ".issues td, .members p")
  zoe.show("/my/page", "td.subject")
  puts zoe.page("/activity").css("#activity dt > a").map(&:text).sort
end

def delete(admin, zoe)
  zoe.submit(:delete, "/time_entries/1")
  zoe.submit(:delete, "/issues/2", todo: "reassign", reassign_to_id: 1)
  zoe.submit(:delete, "/projects/shop/wiki/Price_list")
  admin.submit(:post, "/projects/shop/copy", project: { name: "Branch", identifier: "branch" }, only: %w[members versions issues wiki])
  admin.submit(:delete, "/projects/till", confirm: "till")
  admin.submit(:delete, "/users/#{User.find_by_login('max').id}", confirm: "max")
  zoe.show("/issues", "td.subject, td.author", set_filter: 1, c: %w[subject author])
  zoe.submit(:post, "/logout")
end

def work
  rake("db:migrate")
  puts File.readlines("schema.rb").grep_v(/extension|^\s*(#|$)/) # PostgreSQL has the extension plpgsql.
  admin = set_up(%w[zoe max])
  administer(admin)
  track(zoe = Browser.new("zoe"), Browser.new("max"))
  read(zoe)
  delete(admin, zoe)
end

def show_times
  seconds = { migration: rake("db:migrate") }
  set_up(%w[zoe])
  zoe = Browser.new("zoe")
  25.times { |each| zoe.add_issue("Issue #{each}") }
  {
    "list of issues" => -> { zoe.page("/projects/shop/issues") },
    "an issue" => -> { zoe.page("/issues/1") },
    "adding an issue" => -> { zoe.add_issue("Another") }
  }.each { |title, request| seconds[title] = Array.new(21) { Benchmark.realtime(&request) }.sort[10] }
  puts seconds.to_json
end

# One user's requests in the shared project, without pauses or retries. Returns their outcomes.
def work_beside_others(login, shared, dice)
  browser = Browser.new(login)
  own = nil
  ROUNDS.times.flat_map do |round|
    {
      "list" => -> { browser.page("/projects/shop/issues") },
      "new issue" => -> { own = browser.add_issue("#{login} #{round}") },
      "issue" => -> { browser.page("/issues/#{shared.sample(random: dice)}") },
      "note" => -> { browser.edit_issue(shared.sample(random: dice), notes: "Seen by #{login}.") },
      "edit" => -> { browser.edit_issue(own || shared.first, done_ratio: 50, status_id: 2) },
      "time" => -> { browser.log_time(shared.sample(random: dice), "0.5") },
      "wiki" => -> { browser.write_wiki(login, "Round #{round}") },
      "search" => -> { browser.page("/search", q: login) }
    }.map do |title, request|
      request.call
      "done"
    rescue StandardError => e
      "#{title}: #{e.message.lines.first.strip.gsub(/\d+/, 'N')}"
    end
  end
end

def count_outcomes
  rake("db:migrate")
  logins = Array.new(USERS) { |each| "user#{each}" }
  admin = set_up(logins)
  shared = Array.new(24) { |each| admin.add_issue("Issue #{each}") }
  children = logins.map.with_index { |login, seed| in_process { work_beside_others(login, shared, Random.new(seed)) } }
  puts children.flat_map { |each| each.readlines(chomp: true) }.tally.to_json
end

case ARGV.first
when "time" then show_times
when "users" then count_outcomes
else work
end
