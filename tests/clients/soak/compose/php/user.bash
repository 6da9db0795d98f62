# order NAME: places it, and prints all orders.
order() { get --data "order=$1" "http://$(address web):8083"; }
