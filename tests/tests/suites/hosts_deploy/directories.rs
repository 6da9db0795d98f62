//! No command starts a service without its data, or gives that a second writer.

use skiff_tests::developer::Developer;

use super::identity::{BASE, run, with_nodes};

/// Defines `on_node COMMAND…`, which runs on the machine of `n0`, and `docker_of_node`.
fn node_functions(developer: &Developer) -> String {
    let network = developer.world.hosts().namespace_file(0);
    let daemon = developer.world.docker(0).host.expect("a daemon of the test");
    format!("on_node() {{ nsenter --net={} \"$@\"; }}; docker_of_node={daemon}", network.display())
}

#[test]
fn a_directory_keeps_its_files_through_an_import_a_rename_and_another_checkout() {
    let services = "services:
  db: {<<: *base, volumes: [./data:/data]}
  web: {<<: *base, volumes: [./data/public:/public:ro, ./conf:/conf:ro]}";
    let developer = with_nodes(1, &[BASE, services].concat());
    let script = r#"mkdir -p conf/sites data ~/old/data/public; echo site >'conf/sites/a b'; echo local >data/rows
        echo row >~/old/data/rows; echo page >~/old/data/public/page
        fails 'skiff compose import ./data' skiff compose up; rm -r data
        fails 'your Docker does not say' env DOCKER_HOST=tcp://127.0.0.1:1 skiff compose up
        docker -H $docker_of_node create -v ~/old/data:/data -v ~/old/data/rows:/rows --label=com.docker.compose.{project=app,service=db,oneoff=False,container-number=1} \
            $(sed -n 's/^  image: //p' compose.yaml) sleep 999
        fails 'Docker on node n0 has data of this project' skiff compose up
        fails 'skiff compose import ./data' on_node skiff compose up
        echo 'services: {db: {volumes: [./rows:/rows]}}' >file.yaml
        fails 'single file' env DOCKER_HOST=$docker_of_node skiff compose -f compose.yaml -f file.yaml import ./rows
        says 'imported from the directory' env DOCKER_HOST=$docker_of_node skiff compose import ./data
        old_id=$(docker -H $docker_of_node ps -aq --filter label=com.docker.compose.project)
        docker -H $docker_of_node start $old_id; fails 'may be out of date' skiff compose up; docker -H $docker_of_node rm -f $old_id
        skiff compose up
        same "$(inside db 'cat /data/rows'; inside web 'cat /public/page /conf/sites/*')" $'row\npage\nsite'

        name=$(inside db hostname); sed -i 's/^  db:/  store:/' compose.yaml
        fails 'while db still does' skiff compose up --force
        sed -i 's|data:/data|data:/moved|' compose.yaml; fails 'store would not find it there' skiff compose up --remove-orphans
        sed -i 's|data:/moved|data:/data|' compose.yaml; skiff compose up --remove-orphans
        same "$(inside store 'hostname; cat /data/rows')" "$name"$'\nrow'
        says 'stays' skiff compose down --volumes

        sed -i 's|./data:/data|&, ./files:/files|; s|./conf:/conf:ro|./files/in:/in:ro|' compose.yaml
        mkdir -p files/in; echo kept >files/in/word; on_node skiff compose up
        same "$(inside store 'cat /data/rows; echo new >/files/new')" row; same $(cat files/new) new
        cp -r . ~/checkout; cd ~/checkout; export COMPOSE_PROJECT_NAME=app; echo other >files/in/word
        sed -i 's|^  web: {|&environment: [A=1], |' compose.yaml
        says 'the files that are here are not sent' skiff compose up; same $(inside web 'cat /in/word') kept
        says 'has the data of' skiff compose import ./files; rm -r ~/app/files
        has_files() { same "$(inside web 'cat /in/word'; inside store 'cat /files/new')" $'kept\nnew'; }
        soon has_files; skiff rollback --yes; has_files; skiff compose up; has_files"#;
    run(&developer, &format!("{}\n{script}", node_functions(&developer)));
}
